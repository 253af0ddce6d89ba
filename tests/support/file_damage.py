"""What a power cut can leave of a file that was not synced."""

import os
from pathlib import Path


def emptied(path):
    os.truncate(path, 0)


def zeroed(path):
    size_bytes = path.stat().st_size
    os.truncate(path, 0)
    os.truncate(path, size_bytes)


def halved(path):
    os.truncate(path, path.stat().st_size // 2)


def garbled(path):
    with path.open("r+b") as file:
        file.write(b"\xff" * min(path.stat().st_size, 4096))


DAMAGES = (emptied, zeroed, halved, garbled, Path.unlink)
