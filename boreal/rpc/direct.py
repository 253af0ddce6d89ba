"""What is said on a direct line, between a PostgreSQL process and a storage node.

The agent connects, and gives the connection to the process (`shim/line.c`).

- A *near* line is a Unix socket. The agent opens it with the volume and the epoch.
- A *far* line is TCP, to the port of GetPages. The process speaks TLS there, for `PROTOCOL`, and
  checks the node's certificate. It has none of its own, for PostgreSQL is to hold no key of the
  cluster. It opens the line with a ticket that the agent got for it (GrantLine).

Messages are C structs, little-endian:

    opening   epoch u64 · volume, padded with zeros
    request   tablespace u32 · database u32 · relation u32 · fork u32 · block u32 · count u32
              · lsn u64 · nothing for blocks in a row, else each further block u32
    answer    SERVED and `count` pages, zeros where there is no such block; or DECLINED

One request is under way at a time. A node declines what it cannot serve at once, and hangs up if it
never will. The process then asks its agent, which waits, tries other nodes and tells what is wrong.

A request of all zeros is the agent's notice that another node of the machine is being read from.
Work that has time holds back for NOTICE_S then. The node hangs up.
"""

from __future__ import annotations

import struct
from typing import Final

DOOR: Final = "/direct-1"
"""Beside the lane of GetPages (`boreal.rpc.framed_streams`). Messages that change get another
number.
At a new kind of request an older node hangs up, which costs time only."""
PROTOCOL: Final = "boreal-direct-1"
"""Its name in TLS (ALPN, RFC 7301)."""
TICKET_BYTES: Final = 32
OPENING: Final = struct.Struct("<Q256s")
REQUEST: Final = struct.Struct("<IIIIIIQ")
NOTICE: Final = bytes(REQUEST.size)
NOTICE_S: Final = 1.0
MAX_PAGES: Final = 64
MAX_LISTED: Final = 32
SERVED: Final = b"\1"
DECLINED: Final = b"\0"
