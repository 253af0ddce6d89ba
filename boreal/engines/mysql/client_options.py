"""The option files that lead MySQL's clients to a cluster, whatever the user's own files say.

A client reads its variables first, then the option files, and then the login file that
`mysql_config_editor` writes. Later values win, so only the login file outranks ~/.my.cnf.

MariaDB's clients, which are `mysql` on Debian, know no login file, so nothing but an argument
outranks ~/.my.cnf. If that would lead them elsewhere, an option file in $MYSQL_HOME stops them.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from boreal.names import MASTER_USER
from boreal.system.environment import is_at_home
from boreal.system.syscalls import memfd_create

LOGIN_FILE_VARIABLE: Final = "MYSQL_TEST_LOGIN_FILE"
"""The variable that names the login file, in place of ~/.mylogin.cnf."""

_OPTION_FILES: Final = ("/etc/my.cnf", "/etc/mysql/my.cnf", "~/.my.cnf")
_STOPS_MARIADB: Final = Path(__file__).with_name("mariadb_home")
_CLIENT_GROUP: Final = re.compile(
    r"\[\s*(client(-server|-mariadb)?|mariadb-[a-z]+"
    r"|mysql(admin|binlog|check|dump|import|show|slap|_upgrade)?)\s*\]",
    re.IGNORECASE,
)
_ADDRESS: Final = re.compile(r"(loose[-_])?(host|port)\s*=", re.IGNORECASE)
_INCLUDE_DEPTH: Final = 10
"""How deeply the clients follow `!include`."""
_DISPLAY: Final = frozenset(
    {
        *("prompt", "pager", "table", "vertical", "auto-vertical-output", "binary-as-hex"),
        *("column-names", "column-type-info", "show-warnings", "auto-rehash", "beep", "histignore"),
    }
)
_AES_BYTES: Final = 16


def login_group(host: str, port: int, password: str, user: str = MASTER_USER) -> str:
    """The text of an option file that has every client log in as `user`."""
    quoted = password.replace("\\", "\\\\").replace('"', '\\"')
    address = f"host={host}\nport={port}\nprotocol=TCP"
    return f'[client]\n{address}\nuser={user}\npassword="{quoted}"\n'


@contextmanager
def against_option_files(
    host: str, port: int, password: str, user: str
) -> Iterator[dict[str, str]]:
    """Yield the variables with which no option file leads a client away from this login. They last
    as long as the context, also across an exec.

    Without such a file there are none, since they would also outrank a program's own $MYSQL_HOST.
    """
    paths = (Path(os.path.expanduser(each)) for each in _OPTION_FILES)  # noqa: PTH111 - never raises
    variables = {"MYSQL_HOME": str(_STOPS_MARIADB)} if any(map(_names_a_server, paths)) else {}
    if not (variables or is_at_home(".my.cnf") or is_at_home(".mylogin.cnf")):
        yield variables
        return
    text = f"{login_group(host, port, password, user)}ssl-mode=PREFERRED\n"
    path = in_memory(_login_file(text))
    try:
        yield variables | {LOGIN_FILE_VARIABLE: path}
    finally:
        os.close(int(Path(path).name))


def _names_a_server(file: Path, depth: int = _INCLUDE_DEPTH) -> bool:
    """Whether an option file, or one that it includes, gives some client a host or a port."""
    try:
        lines = file.read_text(errors="surrogateescape").splitlines()
    except OSError:  # a client skips it too
        return False
    is_for_clients = False
    for line in map(str.strip, lines):
        if line.startswith("["):
            is_for_clients = bool(_CLIENT_GROUP.match(line))
        if is_for_clients and _ADDRESS.match(line):
            return True
        if depth and any(_names_a_server(each, depth - 1) for each in _included(line)):
            return True
    return False


def _included(line: str) -> list[Path]:
    match line.split(maxsplit=1):
        case ["!include", file]:
            return [Path(file)]
        case ["!includedir", directory]:
            return list(Path(directory).glob("*.cnf"))
    return []


def _login_file(text: str) -> bytes:
    """Encode an option file as a login file (mysys/my_default.cc).

    That is 4 unused bytes and a key of 20, here all zero, and then each line's length and AES-ECB
    ciphertext. It hides nothing.
    """
    from cryptography.hazmat.primitives import padding
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

    content = bytes(24)
    for line in text.encode().splitlines(keepends=True):
        padder = padding.PKCS7(8 * _AES_BYTES).padder()
        cipher = Cipher(algorithms.AES(bytes(_AES_BYTES)), modes.ECB()).encryptor()  # noqa: S305
        encoded = cipher.update(padder.update(line) + padder.finalize())
        content += len(encoded).to_bytes(4, "little") + encoded
    return content


def in_memory(content: bytes) -> str:
    """Return the path of a private file that lasts as long as this process, also across an exec."""
    file = memfd_create("my.cnf", inheritable=True)
    os.fchmod(file, 0o600)  # a client ignores a file that others may use
    os.write(file, content)
    return f"/proc/{os.getpid()}/fd/{file}"


def display_options(program: str) -> list[str]:
    """The arguments for `mysql` with which the user's option files change its display."""
    printed = subprocess.run([program, "--print-defaults"], capture_output=True, check=False).stdout
    options = os.fsdecode(printed).removesuffix(" \n").replace("\n--", " --").split(" --")[1:]
    return [f"--{option}" for option in options if _name_of(option) in _DISPLAY]


def _name_of(option: str) -> str:
    name = option.partition("=")[0].replace("_", "-")
    return name.removeprefix("loose-").removeprefix("skip-").removeprefix("no-")
