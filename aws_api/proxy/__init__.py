"""RDS Proxy's calls, and the supervision of the processes that do its work (`db_proxy`).

Proxies are records of this service, which starts them, because it alone has their secrets.

Start reading at `supervisor.py`.
"""
