"""RDS Proxy's calls, and the supervision of the processes that do its work (`db_proxy`).

Proxies are records of this service and its processes' children, because it alone has their secrets.
"""
