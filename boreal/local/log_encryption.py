"""When a local fleet has a log key, and what happens to its stored logs when that changes.

A fleet gets the key with its first encrypted cluster. From then on the logs of all its clusters are
encrypted, because its services and their files are shared.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.process_record import look
from boreal.names import ENDPOINTS, INSTANCE_NAMES, REPLICATOR, is_storage_node
from boreal.security import encrypted_log_file, log_key
from boreal.security.encrypted_output import encrypt_log
from boreal.security.encryption import Keys
from boreal.security.log_key import LogKey


def migrate(fleet: Path, keys: Keys) -> None:
    """Create the log key of a fleet that has had encrypted clusters without one, as up to release
    2.0.0, and encrypt the logs of its stopped processes. The AWS API migrates its own files.

    The key gets its name last, so the next call finishes after a crash. Raises BadUsage.
    """
    key = LogKey(fleet / log_key.PENDING_FILE)
    try:
        key.store(keys)
        for directory in (fleet, *cluster.others(fleet)):
            for path in sorted(directory.glob("logs/[!.]*.log*")):
                name = path.name.partition(".")[0]
                is_log = path.suffix != ".offset"
                if is_log and _sees_statements(name) and not look(directory, name).alive:
                    encrypt_log(path, key)
        for logs in _stopped_servers_logs(fleet):
            encrypted_log_file.encrypt_files(logs, key)
        key.file.replace(fleet / log_key.FILE)
    except OSError as error:
        raise BadUsage(
            f"cannot encrypt the logs in {fleet}: {error.strerror}. Make room, or delete them"
        ) from error


def give_up(fleet: Path) -> None:
    """Delete the log key of a stopped fleet, and the servers' log files that are under it."""
    if (key := LogKey.in_directory(fleet)).exists():
        for logs in _stopped_servers_logs(fleet):
            encrypted_log_file.delete_encrypted_files(logs)
        key.file.unlink()


def _sees_statements(name: str) -> bool:
    return not (is_storage_node(name) or name in {ENDPOINTS, REPLICATOR})


def _stopped_servers_logs(fleet: Path) -> Iterator[Path]:
    for directory in (fleet, *cluster.others(fleet)):
        for name in INSTANCE_NAMES:
            if not look(directory, name).alive:
                yield directory / name / "logs"
