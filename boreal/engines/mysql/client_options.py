"""The option files that lead MySQL's clients to a cluster, whatever the user's own files say.

A client reads its variables first, then the option files, and then the login file that
`mysql_config_editor` writes. Later values win, so only the login file outranks ~/.my.cnf.
"""

from __future__ import annotations

import os
import subprocess
from typing import Final

from boreal.names import MASTER_USER
from boreal.system.syscalls import memfd_create

LOGIN_FILE_VARIABLE: Final = "MYSQL_TEST_LOGIN_FILE"
"""The variable that names the login file, in place of ~/.mylogin.cnf."""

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


def outranking_files(
    host: str, port: int, password: str, user: str = MASTER_USER
) -> dict[str, str]:
    """The variables with which this login outranks the user's option files, while this process
    lasts.
    """
    text = f"{login_group(host, port, password, user)}ssl-mode=PREFERRED\n"
    return {LOGIN_FILE_VARIABLE: in_memory(_login_file(text))}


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
