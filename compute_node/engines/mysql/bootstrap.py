"""Volume bootstrap: import a new data directory into the six storage nodes.

What all volumes of a build have in common comes from a template (`compute_node.engines.templates`).
"""

from __future__ import annotations

import asyncio
import secrets
import shutil
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from pathlib import Path

from boreal.engines import MYSQL
from boreal.engines.mysql import items
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.engines.mysql.redo_file import HEADER_BYTES, checkpoint_of, sn_of
from boreal.engines.mysql.volume_state import VolumeFile, VolumeState
from boreal.errors import ProcessFailed
from boreal.model import name_case
from boreal.observability import logs
from boreal.quorum import Lineage
from boreal.rpc.generated import control_pb2
from boreal.system.socket_paths import ShortPaths
from boreal.types import WAL_SEGMENT_BYTES, BlockNumber, Epoch, Lsn, VolumeId
from compute_node.config import ComputeConfig
from compute_node.engines.mysql import shim
from compute_node.engines.mysql.bundles import Bundle
from compute_node.engines.mysql.data_directory import make_empty
from compute_node.engines.mysql.server import accounts, configuration, time_zones
from compute_node.engines.mysql.server.server import PROGRAM
from compute_node.engines.templates import Template
from compute_node.server_process import ServerProcess
from compute_node.shipping.wal_copy import EVERY_NODE, ship_initial_wal
from compute_node.storage.page_import import PageRun
from compute_node.storage.volume_client import VolumeClient

_WAL_START = Lsn(WAL_SEGMENT_BYTES)
_INITIALIZE_TIMEOUT_S = 600.0
_SPACE_ID_AT = 34
"""The offset of the tablespace id in an InnoDB page (FIL_PAGE_SPACE_ID)."""
_ZEROS = bytes(items.PAGE_BYTES)
_SETTINGS = {
    **configuration.DEFAULTS,
    **configuration.VOLUME_SETTINGS,
    "disabled_storage_engines": "",  # the log tables of the `mysql` schema are CSV
    "innodb_flush_method": "nosync",
    "innodb_redo_log_capacity": "16M",
    "skip_networking": "ON",
    "event_scheduler": "OFF",
    "log_error_verbosity": "1",  # it would warn of what only a start needs
}

_log = logs.Log()


async def create_volume(
    config: ComputeConfig,
    binaries: MysqlBinaries,
    volume: VolumeId,
    epoch: Epoch,
    members: Sequence[control_pb2.StorageNode],
    *,
    lower_case: int,
) -> int:
    """Create `volume` on every storage node; return its system identifier.

    A partly created volume is never used: the next attempt gets a new id.
    """
    began, path = time.monotonic(), configuration.data_directory(config)
    system_identifier = 1 + secrets.randbits(62)
    storage = VolumeClient(volume, epoch, engine=MYSQL, rule=EVERY_NODE)
    try:
        await initialize(config, binaries, lower_case=lower_case)
        _log.info("data directory initialized", seconds=round(time.monotonic() - began, 2))
        wal, state = first_state(path, system_identifier)
        pages = await asyncio.to_thread(lambda: list(base_pages(path, state)))
        await storage.set_members(members)
        await storage.create_volume(
            system_identifier=system_identifier, start=_WAL_START, encrypted=config.encrypt
        )
        await storage.import_pages(state.end, pages)
        await ship_initial_wal(storage, Lineage.of([(epoch, _WAL_START)]), wal)
        await Bundle(state).store(storage)
    finally:
        await storage.close()
        await asyncio.to_thread(shutil.rmtree, path, ignore_errors=True)
    _log.info("volume created", volume=volume, seconds=round(time.monotonic() - began, 2))
    return system_identifier


async def initialize(
    config: ComputeConfig, binaries: MysqlBinaries, *, lower_case: int = 0
) -> None:
    """Make a data directory with Boreal's accounts, shut down cleanly. It takes seconds.

    `lower_case` is its `lower_case_table_names`.
    """
    path = configuration.data_directory(config)
    make_empty(path, binaries.account)
    make_empty(config.run_dir, binaries.account)
    statements = accounts.bootstrap_sql()
    build = (binaries.origin, binaries.version, binaries.tool(PROGRAM).stat().st_size)
    settings = {**_SETTINGS, **name_case.as_settings(lower_case)}
    template = Template(MYSQL, build, settings, statements, time_zones.version())
    if not await asyncio.to_thread(template.copy_to, path, binaries.account):
        statements += await asyncio.to_thread(time_zones.bootstrap_sql, binaries)
        await _run(config, binaries, settings, statements, "--initialize-insecure")
        (path / "auto.cnf").unlink()  # the server_uuid
        await asyncio.to_thread(template.save, path)
    statements = [*accounts.password_sql(config.master_password, config.aurora_version), "SHUTDOWN"]
    await _run(config, binaries, settings, statements)
    if lower_case:
        configuration.write_for(binaries, path / name_case.MARKER, b"")


async def _run(
    config: ComputeConfig,
    binaries: MysqlBinaries,
    settings: Mapping[str, str],
    statements: Sequence[str],
    *arguments: str,
) -> None:
    """Run `mysqld` without networking to execute `statements`, and wait for it to exit.

    Raises ProcessFailed if it fails or times out.
    """
    path = configuration.data_directory(config)
    script, options = config.run_dir / "bootstrap.sql", config.run_dir / "my.cnf"
    settings = {
        **settings,
        **binaries.path_settings(),
        "datadir": str(path),
        "tmpdir": str(config.run_dir),
        "pid_file": str(config.run_dir / "bootstrap.pid"),
        "init_file": str(script),
    }
    configuration.write_for(binaries, script, "".join(f"{each};\n" for each in statements).encode())
    configuration.write_for(binaries, options, configuration.option_file(settings).encode())
    with ShortPaths() as short:
        socket = f"--socket={short.of(configuration.sql_socket(config))}"
        process = ServerProcess(
            [
                str(binaries.tool(PROGRAM)),
                f"--defaults-file={options}",
                "--skip-log-bin",
                socket,
                *arguments,
            ],
            env=binaries.environment(),
            cwd=path,
            pass_fds=short.descriptors,
            **binaries.account.popen_arguments(),
        )
    try:
        with suppress(TimeoutError):
            await asyncio.wait_for(process.exited(), _INITIALIZE_TIMEOUT_S)
    finally:
        script.unlink()  # it may hold the master password
        process.send_signal(signal.SIGKILL)
        code = await process.exited()
    if code != 0:
        raise ProcessFailed(f"mysqld failed to initialize, with code {code}; its log says why")


def first_state(path: Path, system_identifier: int) -> tuple[bytes, VolumeState]:
    """Return a new volume's first WAL and its state after that WAL, for the data directory
    `path`.
    """
    checkpoint = max(
        checkpoint_of(_head(file, HEADER_BYTES))
        for file in (path / "#innodb_redo").iterdir()
        if not file.name.endswith("_tmp")
    )
    framer = items.Framer(_WAL_START, Lsn(0), system_identifier)
    # A restore to a time needs a commit before that time.
    wal = framer.commit(time.time_ns() // 1000) + framer.record(items.checkpoint_item(checkpoint))
    names = [str(each.relative_to(path)) for each in sorted(path.rglob("*"))]
    directories = {name for name in names if (path / name).is_dir()}
    names = [name for name in names if name not in directories and shim.is_volume_file(name)]
    files = {number: _describe(path, number, name) for number, name in enumerate(names, 1)}
    return wal, VolumeState(
        end=framer.at,
        last_record=framer.previous,
        files=files,
        directories=frozenset(filter(shim.is_volume_directory, directories)),
        next_file=len(files) + 1,
        redo_sn=sn_of(checkpoint),
        checkpoint_lsn=checkpoint,
        table_metadata={},
    )


def _describe(path: Path, number: int, name: str) -> VolumeFile:
    space = items.NO_SPACE
    if shim.is_tablespace(name):
        space = int.from_bytes(_head(path / name, _SPACE_ID_AT + 4)[_SPACE_ID_AT:], "big")
    return VolumeFile(
        number=number, name=name, size_bytes=(path / name).stat().st_size, space=space
    )


def _head(path: Path, size_bytes: int) -> bytes:
    with path.open("rb") as file:
        return file.read(size_bytes)


def base_pages(path: Path, state: VolumeState) -> Iterator[PageRun]:
    """Yield the ranges of consecutive nonzero pages in the files of the data directory `path`.

    Most of a new tablespace is zeros.
    """
    for file in state.files.values():
        with (path / file.name).open("rb") as content:
            blocks = enumerate(iter(lambda: content.read(items.PAGE_BYTES), b""))
            padded = ((block, page.ljust(items.PAGE_BYTES, b"\0")) for block, page in blocks)
            for used, group in groupby(padded, key=lambda each: each[1] != _ZEROS):
                if used:
                    numbers, pages = zip(*group, strict=True)
                    yield PageRun(
                        relation=items.fork_of(file.number, file.space),
                        first=BlockNumber(numbers[0]),
                        pages=b"".join(pages),
                    )
