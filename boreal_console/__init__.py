"""`boreal console`: a web console that is a client of the control plane and the AWS API.

A page fetches data and turns it into a tree of `nodes.Node`, by a pure function. `view` applies the
tree to NiceGUI's elements. A node has text and no markup, so users' text cannot become HTML.

Start reading at `server.py`.
"""
