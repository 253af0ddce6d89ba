"""The permissions that each operation needs: actions on resources. One module for each service.

A rule must name a resource as its handler will find it. Otherwise another spelling of an
identifier would get past a Deny.
"""
