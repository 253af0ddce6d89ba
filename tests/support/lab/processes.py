"""Whether a process that the lab started is still there."""

import psutil


def is_running(pid):
    """An orphan stays a zombie in a container whose first process reaps none."""
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False
