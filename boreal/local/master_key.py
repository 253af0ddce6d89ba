"""The master key of a local fleet: its creation, the check that it is the right one, its change.

Invariant: the key that `cluster.json` names opens all that the fleet ever encrypted, by itself or
through the key history. So a fleet never gets a second key beside one that is missing.
"""

from __future__ import annotations

import re
import secrets
import shlex
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from boreal.errors import BadUsage
from boreal.local import log_encryption
from boreal.local.cluster import ClusterConfig, editing, where_option
from boreal.local.fleet import KEY_FINGERPRINT, MASTER_KEY, FleetConfig
from boreal.security.encryption import KEY_BYTES, Keys, write_history
from boreal.security.log_key import LogKey
from boreal.system.files import sync_directory, sync_file, write_atomic


def keys_of(fleet: FleetConfig) -> Keys:
    """The fleet's master key, with those that it replaced."""
    return Keys(file=fleet.master_key_file, history_file=fleet.key_history_file)


def ensure_master_key(fleet: FleetConfig) -> None:
    """Make the master key and the log key for an encrypted cluster, unless the fleet has or had
    them. The caller holds `cluster.locked`.

    Raises BadUsage if the file is missing or has another key than the fleet's data needs.
    """
    _ensure_key_file(fleet)
    LogKey.in_directory(fleet.directory).store(keys_of(fleet))


def _ensure_key_file(fleet: FleetConfig) -> None:
    if not needed_fingerprint(fleet):
        make_key_file(fleet.master_key_file)
    check_master_key(fleet)
    record_master_key(fleet)


def ensure_key_of(directory: Path) -> None:
    """Create or check the keys of the fleet in `directory`, under the fleet's lock."""
    with editing(directory) as first:
        ensure_master_key(first.fleet)


def ensure_key_for_records(directory: Path) -> None:
    """Create or check only the master key, under which the AWS API archives its records."""
    with editing(directory) as first:
        _ensure_key_file(first.fleet)


def make_key_file(file: Path) -> None:
    """Write a new master key to `file`, unless that exists or is a link, perhaps to an unmounted
    disk.
    """
    if not (file.exists() or file.is_symlink()):
        write_atomic(file, secrets.token_hex(KEY_BYTES) + "\n")


def check_master_key(fleet: FleetConfig) -> None:
    """Raise BadUsage if the fleet needs a key, and its key file does not have that one."""
    needed, keys = needed_fingerprint(fleet), keys_of(fleet)
    if not needed:
        if fleet.encrypted:
            keys.check()
        return
    try:
        if keys.find(needed):
            return
        problem = f"{fleet.master_key_file} has another one, {keys.name}"
    except BadUsage as error:
        problem = error.message if fleet.master_key_file.exists() else f"{keys.file} is missing"
    where = where_option(fleet.directory)
    raise BadUsage(
        f"this fleet's data is encrypted under the master key {needed}, and {problem}. Put that "
        f"key back, or name its file with `boreal up{where} --master-key FILE`. With it in place, "
        f"`boreal rotate-key{where} NEW_FILE` changes the key"
    )


def record_master_key(fleet: FleetConfig) -> None:
    """Remember which key the fleet has, once that is checked, and wrap the log key with it. The
    caller holds `cluster.locked`.
    """
    keys = keys_of(fleet)
    if _recorded_fingerprint(fleet) != keys.name:
        _sync_key_file(fleet.master_key_file)
        if history := keys.history():
            write_history(fleet.key_history_file, history)
        write_atomic(fleet.directory / KEY_FINGERPRINT, keys.name + "\n")
    if (log_key := LogKey.in_directory(fleet.directory)).exists():
        log_key.store(keys)
    elif fleet.encrypted or any(fingerprints_on(fleet, node) for node in fleet.storage_names):
        log_encryption.migrate(fleet.directory, keys)


def delete_orphaned_log_key(fleet: FleetConfig) -> None:
    """Delete the log key of a stopped fleet if the user has given up its master key."""
    if not needed_fingerprint(fleet):
        log_encryption.give_up(fleet.directory)


def preserve_for_archive(fleet: FleetConfig, tell: Callable[[str], None]) -> None:
    """Copy the master key to a file that outlives the fleet, as the fleet's archive does.

    Does nothing if the fleet has no archive URL or no key, or if the key is outside its directory.
    The file's name has the key's fingerprint, so that a later fleet in the directory neither uses,
    replaces nor deletes it. `tell` gets a message that names the file.
    """
    file = fleet.master_key_file
    is_inside = file.resolve().is_relative_to(fleet.directory.resolve())
    if not (fleet.archive_url and is_inside and file.is_file()):
        return
    try:
        copy = fleet.directory / f"{MASTER_KEY}.{Keys(file=file).name}"
    except BadUsage:  # a damaged key may still be repaired by hand
        copy = fleet.directory / f"{MASTER_KEY}.damaged-{secrets.token_hex(4)}"
    write_atomic(copy, file.read_bytes())
    tell(
        f"the master key of the encrypted backups in {fleet.archive_url} is kept in {copy}. To "
        f"restore them, add --master-key {shlex.quote(str(copy))}"
    )


def with_key_file(config: ClusterConfig, file: Path) -> ClusterConfig:
    """Return the configuration with `file` as its master key file. Raises BadUsage if that holds no
    key.

    Which volumes the fleet encrypts stays as it is.
    """
    check_is_key(file)
    _sync_key_file(file)
    if file.absolute() == config.fleet.master_key_file:
        return config
    return config.with_fleet(
        master_key=str(file.absolute()), encrypt_on_request=not config.fleet.encrypted
    )


def check_is_key(file: Path) -> None:
    """Raise BadUsage unless a file that the user names has a master key."""
    if not file.is_file():
        raise BadUsage(
            f"there is no file {file}. To make a new master key: "
            f"(umask 077; openssl rand -hex {KEY_BYTES} > {shlex.quote(str(file))})"
        )
    Keys(file=file).check()


def _sync_key_file(file: Path) -> None:
    """Flush a key file to disk: a key that the user has just written must not be less durable than
    the data under it.
    """
    with suppress(OSError):  # a read-only mount, or a directory that cannot be listed
        sync_file(file)
        sync_directory(file.resolve().parent)


def needed_fingerprint(fleet: FleetConfig) -> str:
    """The fingerprint of the fleet's key; empty if it never had one."""
    if recorded := _recorded_fingerprint(fleet):
        return recorded
    # Earlier releases recorded none. By majority, because one file may be damaged.
    used = Counter(name for node in fleet.storage_names for name in fingerprints_on(fleet, node))
    return used.most_common(1)[0][0] if used else ""


def fingerprints_on(fleet: FleetConfig, node: str) -> set[str]:
    """The fingerprints of the master keys that a storage node's key files name
    (storage_node.key_file).
    """
    files = (fleet.directory / node).glob("volumes/*/key")
    return {_search(file, rb'"master": "([0-9a-f]{8})"') for file in files} - {""}


def _recorded_fingerprint(fleet: FleetConfig) -> str:
    return _search(fleet.directory / KEY_FINGERPRINT, rb"^([0-9a-f]{8})$")


def _search(file: Path, pattern: bytes) -> str:
    try:
        found = re.search(pattern, file.read_bytes())
    except OSError:
        return ""
    return found[1].decode() if found else ""
