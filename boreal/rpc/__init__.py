"""Communication between processes: gRPC (`edge`, `generated`), framed streams, and TLS."""

import os

# No forked child keeps using gRPC, and its fork handlers would log every subprocess. grpc reads
# this at its first import, which comes after this module's.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
