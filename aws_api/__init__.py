"""AWS's APIs for Aurora, served by Boreal: RDS, the Data API, Secrets Manager and STS.

The service is a client of the control plane's catalog and keeps no record of clusters. They keep
running while it is down.
"""
