"""The server of app.py, with connection options that let it recover from a failover."""

import os

from app import serve
from sqlalchemy import create_engine

OPTIONS = {
    # The cluster's name leads to the former writer for a while. Keep no connection to it.
    "target_session_attrs": "read-write",
    # Give up a connection whose packets have not been acknowledged for 3 s.
    "tcp_user_timeout": 3000,
    # A client that waits for a result sends nothing, so make it send probes.
    "keepalives_idle": 2,
    "keepalives_interval": 1,
    "connect_timeout": 5,
}

if __name__ == "__main__":
    serve(create_engine(os.environ["DATABASE_URL"], pool_pre_ping=True, connect_args=OPTIONS))
