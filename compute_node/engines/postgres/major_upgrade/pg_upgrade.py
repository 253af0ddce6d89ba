"""Runs pg_upgrade on stock servers, without Boreal's shim.

Of Boreal's extension they have only the part that keeps users' code from running.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from pathlib import Path
from typing import Final

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.postgres.settings import render
from boreal.errors import ProcessFailed
from boreal.system.socket_paths import ShortPaths
from compute_node.config import ADMIN, ComputeConfig
from compute_node.engines.postgres.bundles.initdb import initdb, run_single_user
from compute_node.engines.postgres.major_upgrade.preserved import Preserved
from compute_node.engines.postgres.server import admin_session, aurora_functions, catalog, orphans
from compute_node.engines.postgres.server.configuration import extension_library
from compute_node.server_process import ServerProcess, kill_processes_in

_MAX_OUTPUT_BYTES: Final = 1 << 20
_FILES_PER_LOCK: Final = 50
"""The divisor that turns the number of relation files into max_locks_per_transaction.

pg_dump locks all tables at once, and the lock table is 100 times that setting.
"""
_SHOWN_CHARACTERS: Final = 1500


class Workspace:
    """The directories of one upgrade. PGDATA is moved there, so no later start trusts its files."""

    def __init__(self, config: ComputeConfig) -> None:
        self._config = config
        self.root = config.data_dir / "upgrade"
        self.old = self.root / "old"
        self.new = self.root / "new"

    def take_pgdata(self, binaries: PostgresBinaries) -> None:
        """Move the stopped server's data directory to `old`, without its replication slots."""
        self._create_root(binaries)
        self._config.pgdata.rename(self.old)
        for slot in (self.old / "pg_replslot").iterdir():
            shutil.rmtree(slot)

    async def remove(self) -> None:
        """Kill the processes that run in the workspace, even an earlier agent's, and delete its
        files.
        """
        if self.root.exists():
            for program in ("pg_upgrade", "pg_ctl", "pg_dumpall", "pg_dump", "psql"):
                await kill_processes_in(self.root, program)
            for directory in (self.old, self.new):
                await orphans.kill_orphans(directory)
            await asyncio.to_thread(shutil.rmtree, self.root, ignore_errors=True)

    async def upgrade(
        self, former: PostgresBinaries, target: PostgresBinaries, files: int, preserved: Preserved
    ) -> None:
        """Run pg_upgrade from `old` to `new`, which hard-links users' relations. Raises
        ProcessFailed.
        """
        await self._create_new(target)
        self._configure(self.old, former)
        for database, statements in preserved.before.items():
            await asyncio.to_thread(run_single_user, former, self.old, database, statements)
        options = f"-c max_locks_per_transaction={max(64, files // _FILES_PER_LOCK)}"
        failed, said = await self.run(
            target,
            *("pg_upgrade", "--link", "--no-sync", f"--username={ADMIN}"),
            *(f"--old-bindir={former.home / 'bin'}", f"--old-datadir={self.old}"),
            *(f"--new-bindir={target.home / 'bin'}", f"--new-datadir={self.new}"),
            *(f"--old-options={options}", f"--new-options={options}"),
            sockets=("--socketdir=", self._config.run_dir),
        )
        if failed:
            explanation = await asyncio.to_thread(self._explanation, said.splitlines())
            raise ProcessFailed(f"pg_upgrade failed: {explanation}")
        last = ("template1", catalog.upgraded_sql(target.major))
        for database, statements in (*preserved.after.items(), last):
            await asyncio.to_thread(run_single_user, target, self.new, database, statements)

    async def start_empty_server(self, target: PostgresBinaries, port: int) -> None:
        """Start an empty server of the `target` version in binary upgrade mode. Raises
        ProcessFailed.

        Its data directory is `self.new`, and its socket is in `self.root`. It runs until `remove`
        is called.
        """
        self._create_root(target)
        await self._create_new(target)
        options = f"--options=-b -p {port} -c listen_addresses= -c shared_buffers=16MB"
        failed, said = await self.run(
            target,
            "pg_ctl",
            "start",
            "--pgdata=new",
            "--log=log",
            options,
            sockets=("--options=-k ", self.root),
        )
        if failed:
            said += (self.root / "log").read_text(errors="replace")
            raise ProcessFailed(f"the new version does not start: {said[-_SHOWN_CHARACTERS:]}")

    async def run(
        self,
        binaries: PostgresBinaries,
        tool: str,
        *arguments: str,
        sockets: tuple[str, Path],
        as_agent: bool = False,
    ) -> tuple[int, str]:
        """Run a PostgreSQL program in the upgrade's directory, and return its exit code and output.

        `sockets` is the program's option for a directory of Unix sockets, and that directory.

        It runs under the server's OS account, or with `as_agent` under the agent's, which it needs
        to log in at the writer. If the call is cancelled, `remove` ends the program.
        """
        option, directory = sockets
        with tempfile.TemporaryFile(dir=self.root) as output, ShortPaths() as short:
            code = await ServerProcess(
                [str(binaries.tool(tool)), f"{option}{short.of_directory(directory)}", *arguments],
                env=binaries.environment({"PGOPTIONS": admin_session.OPTIONS}),
                cwd=self.root,
                stdout=output,
                stderr=output,
                pass_fds=short.descriptors,
                **({} if as_agent else binaries.account.popen_arguments()),
            ).exited()
            output.seek(0)
            return code, output.read(_MAX_OUTPUT_BYTES).decode(errors="replace")

    def _create_root(self, binaries: PostgresBinaries) -> None:
        self.root.mkdir(mode=0o700)
        binaries.account.own(self.root)

    async def _create_new(self, target: PostgresBinaries) -> None:
        def create() -> None:
            initdb(self.new, target)
            # Users' views may call these, and pg_upgrade creates each database from template0.
            # It replaces this directory's commit log, and does not freeze template0 before that.
            statements = [*aurora_functions.queries_sql(), "vacuum freeze"]
            run_single_user(target, self.new, "template0", statements)
            self._configure(self.new, target)

        creating = asyncio.get_running_loop().run_in_executor(None, create)
        try:
            await asyncio.shield(creating)
        finally:
            await asyncio.wait([creating])  # else it would write into the next attempt's directory

    def _explanation(self, lines: list[str]) -> str:
        """Build an error message from pg_upgrade's last output lines and from its report and log
        files.
        """
        passed = max((n for n, line in enumerate(lines) if line.endswith(" ok")), default=-1)
        said = lines[passed + 1 :]
        logs = self.new / "pg_upgrade_output.d"
        for report in logs.glob("*/*.txt"):
            said += report.read_text(errors="replace").splitlines()
        for log in logs.glob("*/log/*.log"):
            found = log.read_text(errors="replace").splitlines()
            said += [line for line in found if "error:" in line or "ERROR:" in line][-2:]
        text = " ".join(" ".join(line for line in said if str(self.root) not in line).split())
        return text[:_SHOWN_CHARACTERS]

    def _configure(self, directory: Path, binaries: PostgresBinaries) -> None:
        library = extension_library(self._config.engine_dir, binaries.major)
        # pg_upgrade loads each library that a function names, and this one refuses to load late.
        audit = ", pgaudit" if binaries.has_library("pgaudit") else ""
        settings = {
            "dynamic_shared_memory_type": "mmap",
            "fsync": "off",
            "shared_preload_libraries": f'"{library}"{audit}',
        }
        contents = {
            "postgresql.conf": render(settings),
            "postgresql.auto.conf": "",
            "pg_hba.conf": f"local all {ADMIN} trust\n",  # the socket's directory is private
        }
        for name, text in contents.items():
            (directory / name).unlink(missing_ok=True)
            (directory / name).write_text(text)
            binaries.account.own(directory / name)
