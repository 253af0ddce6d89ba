"""Endpoints that behave as Aurora's do in a failover, for `boreal exec`.

The usual endpoints hold a connection until the next writer serves. Aurora's are DNS names, so a
client is refused, or reaches the former writer as a reader. This is a process of its own for one
cluster, because Boreal's own services connect to the usual endpoints. It stores nothing.

    dns_records   the instance that each endpoint stands for at a time (pure)
    zone          the names and addresses of a cluster (pure); `dns_server` answers from it
    gate          a listening socket that refuses connections while its instance is down
    silence       sessions that get no further packet
    service       follows the routing, and connects these to the usual router

Start reading at `dns_records.py`.
"""
