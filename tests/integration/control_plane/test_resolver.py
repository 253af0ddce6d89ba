"""Goal: the preloaded resolver answers AWS's names, and passes none to the machine's resolver.

Method: a script runs in a network namespace that has only loopback, with the real DNS responder in
a thread. A socket at the port of the machine's name server records what would have left.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from boreal.system import libraries
from boreal_cli.verbs.exec import has_own_resolver
from tests.support.services import require
from tests.support.waiting import TIMEOUT_S

DOMAIN = "boreal.us-west-2.rds.amazonaws.com"
SCRIPT = f"""
import fcntl, json, select, socket, struct, threading
from boreal.model.host_names import HostNames
from boreal.model.loopback import Hosts
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from control_plane.endpoints.rehearsal.dns_server import respond
from control_plane.endpoints.rehearsal.zone import Zone

own, machines = socket.socket(type=socket.SOCK_DGRAM), socket.socket(type=socket.SOCK_DGRAM)
fcntl.ioctl(own, 0x8914, struct.pack("16sH22x", b"lo", 1))  # SIOCSIFFLAGS, IFF_UP
own.bind(("127.0.0.1", 5300))
machines.bind(("127.0.0.1", 53))
writer = ["db-1"]
spec = ClusterSpec(name="app", instances=[dict(name="db-1"), dict(name="db-2")])
zone = Zone(names=HostNames("us-west-2"), hosts=Hosts(), spec=spec, instance_at=lambda _: writer[0])

def serve():
    while (packet := own.recvfrom(512))[0]:
        own.sendto(respond(packet[0], zone), packet[1])
    own.close()

def look_up(name):
    found = []
    for call in (
        lambda: socket.getaddrinfo(name, 1, socket.AF_INET, flags=socket.AI_ADDRCONFIG)[0][4][0],
        lambda: socket.gethostbyname_ex(name)[2][0],
    ):
        try:
            found.append(call())
        except OSError:
            found.append(None)
    return found

(server := threading.Thread(target=serve)).start()
seen = dict(first=look_up("App.cluster-{DOMAIN}."), unknown=look_up("none.{DOMAIN}"))
writer[0] = "db-2"
seen["moved"] = look_up(zone.writer)
machines.sendto(b"", ("127.0.0.1", 5300))
server.join()
seen["without a server"] = look_up(zone.writer)
seen["leaked"] = bool(select.select([machines], [], [], 0)[0])
look_up("other.test")
seen["other names pass"] = bool(select.select([machines], [], [], 0)[0])
print(json.dumps(seen))
"""


def test_names_are_answered_privately(tmp_path):
    require("unshare")
    settings = tmp_path / "resolv.conf"
    settings.write_text("nameserver 127.0.0.1\noptions timeout:0 attempts:1\n")
    done = subprocess.run(
        [
            *("unshare", "--map-root-user", "--net", "--mount", "sh", "-c"),
            'mount --bind "$0" /etc/resolv.conf && exec "$@"',
            *(settings, sys.executable, "-c", SCRIPT),
        ],
        env={
            **os.environ,
            "LD_PRELOAD": str(libraries.path("boreal_resolver")),
            "BOREAL_DNS_PORT": "5300",
        },
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {
        "first": ["127.0.16.1"] * 2,
        "unknown": [None] * 2,
        "moved": ["127.0.16.2"] * 2,
        "without a server": [None] * 2,
        "leaked": False,
        "other names pass": True,
    }


def test_programs_that_would_bypass_it_are_recognized(tmp_path):
    shell = Path(shutil.which("sh")).read_bytes()
    programs = {
        "dynamic": shell,
        "script": b"#!/bin/sh\n",
        "empty": b"",
        "go": shell + b"\xff Go buildinf:",
        "musl": shell.replace(b"/ld-linux", b"/ld-musl-"),
    }
    for name, content in programs.items():
        (tmp_path / name).write_bytes(content)
    assert {name for name in programs if has_own_resolver(tmp_path / name)} == {"go", "musl"}
