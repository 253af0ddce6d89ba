"""AWS's APIs for Aurora, on one port: a package for each service.

The service is a client of the control plane's catalog and keeps no record of clusters. They keep
running while it is down.

Start reading at `services.py`.
"""
