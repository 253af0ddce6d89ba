"""`boreal console`: a web console that is a client of the control plane and the AWS API.

A page fetches data and turns it into a tree of `nodes.Node`, by a pure function. `view` applies the
tree to NiceGUI's elements. A node has text and no markup, so users' text cannot become HTML.

Start reading at `server.py`.
"""

import warnings

with warnings.catch_warnings():
    # NiceGUI 4.2 passes these to FastAPI at its import. Users can do nothing about that.
    warnings.filterwarnings("ignore", "The `(docs|redoc)_url` parameter is deprecated")
    import nicegui  # noqa: F401
