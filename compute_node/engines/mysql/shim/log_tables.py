"""The files of `mysql.general_log` and `mysql.slow_log`, which `log_output=TABLE` fills.

As on Aurora, each instance has its own rows. So these CSV tables' files are not in the volume
(names.c): a reader can write them, and logging a statement writes no WAL.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from boreal.system.accounts import Account

TABLES: Final = ("general_log", "slow_log")
MAX_BYTES: Final = 256 << 20
"""The size at which a table is emptied, so that it does not fill the instance's disk."""
_NO_ROWS: Final = b"\xfe\x01".ljust(35, b"\0")
"""A metadata file: a magic number, a version, four counters and a flag (ha_tina.cc). Without a
valid one, the table counts as crashed.
"""

EMPTY_FILES: Final[Mapping[str, bytes]] = {
    f"mysql/{table}.{suffix}": content
    for table in TABLES
    for suffix, content in (("CSV", b""), ("CSM", _NO_ROWS))
}
"""The content of the empty tables' files, by their names in the data directory."""


def is_log_file(name: str) -> bool:
    """Whether a file belongs to a log table, or to the copy that an upgrade of MySQL renames it to.

    Volumes up to release 1.2 have such files, which are not used.
    """
    return name.startswith("mysql/") and ".CS" in name


def empty_oversized(data_directory: Path, account: Account) -> Iterator[str]:
    """Delete the rows of each table that has reached `MAX_BYTES`, and yield the table's name.

    The file is replaced, so statements that are reading it can finish. The server uses the new one
    after FLUSH TABLES. Raises OSError.
    """
    for table in TABLES:
        rows = data_directory / "mysql" / f"{table}.CSV"
        if rows.lstat().st_size >= MAX_BYTES:
            draft = rows.with_suffix(".CSV.new")
            draft.unlink(missing_ok=True)
            draft.touch(mode=0o600, exist_ok=False)
            account.own(draft)
            draft.replace(rows)
            yield table
