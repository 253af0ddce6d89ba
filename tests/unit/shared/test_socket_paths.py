"""Goal: a Unix socket works in a directory whose path is too long for a socket's address.

Method: real sockets and child processes. The fleets of `smoke` and `e2e/versions` are in such a
directory too.
"""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from boreal.system.socket_paths import ShortPaths, bind

CONNECT = "import socket, sys; socket.socket(socket.AF_UNIX).connect(sys.argv[1])"


@pytest.fixture
def path(tmp_path):
    (tmp_path / ("x" * 200)).mkdir()
    return tmp_path / ("x" * 200) / "socket"


def test_a_child_connects_with_the_descriptors_or_by_this_process(path):
    with bind(path) as listener, ShortPaths() as short:
        listener.listen()
        assert path.is_socket()
        command = (sys.executable, "-c", CONNECT)
        subprocess.run([*command, short.of(path)], pass_fds=short.descriptors, check=True)
        shared = short.of_directory(path.parent, for_any_process=True)
        subprocess.run([*command, shared / path.name], check=True)


def test_a_listeners_address_is_valid_for_as_long_as_the_listener_exists(path):
    with bind(path) as listener:
        address = Path(listener.getsockname())
    assert address.samefile(path)
    del listener
    assert not os.path.lexists(address.parent)


def test_a_missing_directory_is_an_error_of_the_connection():
    with ShortPaths() as short, socket.socket(socket.AF_UNIX) as client:
        address = str(short.of(Path("/nonexistent/socket")))
        with pytest.raises(FileNotFoundError):
            client.connect(address)
