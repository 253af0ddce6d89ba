"""Goal: the system calls behave as those of `os`, which some builds of Python lack.

Method: real processes and descriptors.
"""

import os
import select
import subprocess

import pytest

from boreal.system.syscalls import memfd_create, pidfd_open
from tests.support.waiting import TIMEOUT_S


def test_a_pidfd_is_readable_once_the_process_has_ended():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        descriptor = pidfd_open(process.pid)
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        assert (poll.poll(0), os.get_inheritable(descriptor)) == ([], False)
        process.kill()
        assert poll.poll(TIMEOUT_S * 1000)
        os.close(descriptor)
    with pytest.raises(ProcessLookupError):
        pidfd_open(process.pid)


@pytest.mark.parametrize("inheritable", [False, True])
def test_a_memfd_holds_bytes(inheritable):
    with os.fdopen(memfd_create("test", inheritable=inheritable), "r+b", buffering=0) as file:
        file.write(b"kept")
        assert os.pread(file.fileno(), 9, 0) == b"kept"
        assert os.get_inheritable(file.fileno()) is inheritable
