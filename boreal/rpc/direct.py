"""The protocol of a direct connection between a PostgreSQL backend and a storage node.

The agent connects, and passes the socket to the backend.

- On one machine it is a Unix socket, which the agent opens with the volume and the epoch.
- Between machines it is TCP to the GetPages port. The backend speaks TLS with ALPN `PROTOCOL` and
  checks the node's certificate. PostgreSQL must hold no cluster key, so it has no certificate and
  authenticates with a ticket that the agent got for it (GrantLine).

Messages are C structs, little-endian:

    opening   epoch u64 · volume, padded with zeros
    request   tablespace u32 · database u32 · relation u32 · fork u32 · block u32 · count u32
              · lsn u64 · nothing for blocks in a row, else each further block u32
    answer    SERVED and `count` pages, zeros where there is no such block; or DECLINED

One request is under way at a time. A node declines what it cannot serve at once, and hangs up if it
never will. The process then asks its agent, which waits, tries other nodes and reports errors.
"""

from __future__ import annotations

import struct
from typing import Final

SOCKET_SUFFIX: Final = "/direct-1"
"""The suffix that distinguishes the direct protocol's Unix socket from that of GetPages
(`boreal.rpc.framed_streams`).
"""
PROTOCOL: Final = "boreal-direct-1"
"""The direct protocol's name in TLS (ALPN, RFC 7301)."""
TICKET_BYTES: Final = 32
OPENING: Final = struct.Struct("<Q256s")
REQUEST: Final = struct.Struct("<IIIIIIQ")
MAX_PAGES: Final = 64
MAX_LISTED: Final = 32
SERVED: Final = b"\1"
DECLINED: Final = b"\0"
