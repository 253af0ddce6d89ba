"""A Debian root file system for 64-bit Arm, and commands that run in it under QEMU.

The packages are only unpacked: their installation scripts would take minutes under emulation.
Each command gets namespaces of its own, so its mounts, its processes and its registration of QEMU
end with it.
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import psutil

_RELEASE = "bookworm"  # as in the container image
_PACKAGES = "libstdc++6,libssl3,libc-bin,dash,coreutils,mount,tzdata,netbase"
_FILES = {  # what the installation scripts would have written
    "etc/passwd": "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n",
    "etc/group": "root:x:0:\nnogroup:x:65534:\n",
    "etc/hosts": "127.0.0.1 localhost\n::1 localhost\n",
    "etc/resolv.conf": "",
}
_KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
_QEMU_RULE = Path("/usr/lib/binfmt.d/qemu-aarch64.conf")
_ALL_IDS = "0 0 65536"
"""The user namespace's map of ids. PostgreSQL refuses to run as root, so it needs other accounts
too.
"""
_QEMU_CPU = "neoverse-n1"
"""The CPU that QEMU emulates. Its default has SVE and pointer authentication, which are slow to
emulate.
"""

# The first shell waits for its user namespace to get ids. It has root's rights from its next exec.
_UNSHARE = (
    *("unshare", "--user", "sh", "-c", 'echo >&0 && read -r _ && exec "$@" </dev/null', "sh"),
    *("setpriv", "--pdeathsig=KILL"),  # not earlier: gaining those rights would clear it
    *("unshare", "--mount", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"),
)
# This shell is the first process of the pid namespace, and so it also reaps the daemons.
_ENTER = r"""
set -e
rule=$1 root=$2 scratch=$3 checkout=$4
shift 4
# Before Linux 6.7 this fails, and the machine's own registration applies.
if mount -t binfmt_misc none /proc/sys/fs/binfmt_misc 2>/dev/null; then
    grep '^:' "$rule" >/proc/sys/fs/binfmt_misc/register
fi
share() { mkdir -p "$root$3" && mount "$1" "$2" "$root$3"; }
for directory in /dev /proc /sys; do share --rbind $directory $directory; done
mount -t tmpfs none "$root/dev/shm"
for directory in /tmp /var/tmp; do share --bind "$scratch" $directory; done
share --bind "$checkout" "$checkout"
if ! "$root/lib/ld-linux-aarch64.so.1" --version >/dev/null; then
    echo "Arm programs do not start. Use Linux 6.7 or newer, or register QEMU for the" \
        "whole machine: systemctl restart systemd-binfmt" >&2
    exit 1
fi
unshare --root="$root" --wd="$checkout" "$@"
exit
"""


def missing() -> str | None:
    """What this machine lacks for emulation, with the remedy; None if it has everything."""
    present = {
        "qemu-user-static": _QEMU_RULE.exists(),
        "mmdebstrap": shutil.which("mmdebstrap"),
        "debian-archive-keyring": _KEYRING.exists(),
    }
    if packages := [name for name, found in present.items() if not found]:
        return f"emulation needs more packages: apt-get install {' '.join(packages)}"
    if os.geteuid() != 0:
        return "emulation needs root, for its mounts: sudo make arm"
    trial = subprocess.run(["unshare", "--user", "true"], capture_output=True, check=False)
    if trial.returncode:
        return "emulation needs user namespaces: in a container, run it with --privileged"
    return None


def create(root: Path) -> None:
    """Download and unpack the Debian root file system, unless it is up to date."""
    stamp, recipe = root / ".recipe", repr((_RELEASE, _PACKAGES, _FILES))
    if stamp.exists() and stamp.read_text() == recipe:
        return
    shutil.rmtree(root, ignore_errors=True)
    options = ("--variant=extract", "--arch=arm64", "--skip=check/qemu", f"--include={_PACKAGES}")
    # mmdebstrap mounts file systems in the root, and would leave them behind if it were killed.
    mmdebstrap = ("unshare", "--mount", "mmdebstrap", f"--keyring={_KEYRING}")
    subprocess.run([*mmdebstrap, *options, _RELEASE, root], check=True)
    for name, text in _FILES.items():
        (root / name).write_text(text)
    stamp.write_text(recipe)


def run(
    root: Path,
    checkout: Path,
    command: Sequence[str],
    variables: Mapping[str, str],
    *,
    programs: Path,
) -> int:
    """Run a command in `checkout`, which has the same path in the root; return its exit status.

    It gets no other environment variables of ours than `variables`. `programs` ends its PATH.
    """
    environment = {
        "PATH": f"/usr/sbin:/usr/bin:/sbin:/bin:{programs}",
        "HOME": "/tmp",  # noqa: S108 - it is the command's own
        "LANG": "C.UTF-8",
        "QEMU_CPU": _QEMU_CPU,
        **variables,
    }
    with tempfile.TemporaryDirectory(prefix="tmp-", dir=root.parent) as scratch:
        Path(scratch).chmod(0o1777)
        enter = ("sh", "-c", _ENTER, "sh", _QEMU_RULE, root, scratch, checkout, *command)
        ours, theirs = socket.socketpair()
        with theirs:
            process = subprocess.Popen([*_UNSHARE, *enter], env=environment, stdin=theirs)
        with process, ours:
            try:
                if ours.recv(1):
                    for name in ("uid_map", "gid_map"):
                        Path(f"/proc/{process.pid}/{name}").write_text(_ALL_IDS)
                    ours.send(b"\n")
                return process.wait()
            finally:
                if process.poll() is None:  # `unshare` ends after all processes in the namespace
                    for first in psutil.Process(process.pid).children():
                        first.kill()
