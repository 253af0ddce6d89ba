"""A PostgreSQL 17 with Debian 13's extension packages, on any Linux.

They are unpacked into a copy of the bundled build. They need Debian 13's C library, so the server
and pg_repack's client are made to load that.
"""

import hashlib
import lzma
import platform
import re
import shutil
import subprocess
from urllib.request import urlopen

from boreal.engines import majors
from boreal.engines.postgres.installation import of_version
from tests.support.services import require
from tests.support.waiting import TIMEOUT_S

_MIRROR = "https://deb.debian.org/debian"
_EXTENSIONS = ("cron", "partman", "pgaudit", "pg-hint-plan", "repack")


def install(home):
    """Make the build in the new directory `home`."""
    require("dpkg-deb", "patchelf")
    shutil.copytree(of_version(majors.numbered(17).bundled).home, home, symlinks=True)
    _unpack(["libc6", *(f"postgresql-17-{name}" for name in _EXTENSIONS)], home / "debian")
    usr = home / "debian/usr"
    shutil.copytree(usr / "lib/postgresql/17", home, dirs_exist_ok=True)
    shutil.copytree(usr / "share/postgresql/17", home / "share", dirs_exist_ok=True)
    (loader,) = usr.glob("lib/*-linux-gnu/ld-linux*")
    for program in (home / "bin/postgres", home / "bin/pg_repack"):
        _run("patchelf", "--set-interpreter", loader, program)
        _run("patchelf", "--force-rpath", "--set-rpath", f"{loader.parent}:{home}/lib", program)


def _unpack(packages, root):
    machine = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
    index = lzma.decompress(_download(f"dists/trixie/main/binary-{machine}/Packages.xz"))
    archive = root.with_suffix(".deb")
    for name in packages:
        start = index.index(f"\nPackage: {name}\n".encode())
        fields = dict(
            re.findall(r"\n(\w+): (.*)", index[start : index.index(b"\n\n", start)].decode())
        )
        content = _download(fields["Filename"])
        assert hashlib.sha256(content).hexdigest() == fields["SHA256"], name
        archive.write_bytes(content)
        _run("dpkg-deb", "--extract", archive, root)


def _download(path):
    with urlopen(f"{_MIRROR}/{path}", timeout=TIMEOUT_S) as response:
        return response.read()


def _run(*command):
    subprocess.run(command, check=True, timeout=TIMEOUT_S)
