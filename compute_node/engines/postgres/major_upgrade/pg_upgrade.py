"""Runs pg_upgrade on stock servers, without Boreal's shim and extension."""

from __future__ import annotations

import asyncio
import shutil
from typing import Final

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import ProcessFailed
from compute_node.config import ADMIN, ComputeConfig
from compute_node.engines.postgres.bundles.create_volume import initdb, run_single_user
from compute_node.engines.postgres.server import admin_session, catalog, orphans, replica_status
from compute_node.server_process import ServerProcess, kill_processes_in

_OUTPUT: Final = "output"
_FILES_PER_LOCK: Final = 50
"""pg_dump locks all tables at once, and the lock table is 100 times max_locks_per_transaction."""
_SHOWN_CHARACTERS: Final = 1500
_NO_TRIGGERS: Final = "event_triggers"
"""Users' login triggers would run as a superuser."""


class Workspace:
    """The directories of one upgrade. PGDATA is moved there, so no later start trusts its files."""

    def __init__(self, config: ComputeConfig) -> None:
        self._config = config
        self._root = config.data_dir / "upgrade"
        self.old = self._root / "old"
        self.new = self._root / "new"

    def take_pgdata(self, binaries: PostgresBinaries) -> None:
        """Make the stopped server's data directory `old`."""
        self._root.mkdir(mode=0o700)
        binaries.account.own(self._root)
        self._config.pgdata.rename(self.old)
        for slot in (self.old / "pg_replslot").iterdir():
            shutil.rmtree(slot)

    async def remove(self) -> None:
        """Kill all that runs there, also for an agent that was killed, and delete the files."""
        if self._root.exists():
            await kill_processes_in(self._root, "pg_upgrade")
            await kill_processes_in(self._root, "pg_ctl")
            for directory in (self.old, self.new):
                await orphans.kill_orphans(directory)
            await asyncio.to_thread(shutil.rmtree, self._root, ignore_errors=True)

    async def upgrade(self, former: PostgresBinaries, target: PostgresBinaries, files: int) -> None:
        """Make `new`, with hard links to the files of users' relations. ProcessFailed."""
        await asyncio.to_thread(self._prepare, former, target)
        options = f"-c max_locks_per_transaction={max(64, files // _FILES_PER_LOCK)}"
        with (self._root / _OUTPUT).open("wb") as output:
            process = ServerProcess(
                [
                    *(str(target.tool("pg_upgrade")), "--link", "--no-sync", f"--username={ADMIN}"),
                    *(f"--old-bindir={former.home / 'bin'}", f"--old-datadir={self.old}"),
                    *(f"--new-bindir={target.home / 'bin'}", f"--new-datadir={self.new}"),
                    *(f"--old-options={options}", f"--new-options={options}"),
                    f"--socketdir={self._config.run_dir}",
                ],
                env=target.environment({"PGOPTIONS": admin_session.OPTIONS}),
                cwd=self._root,
                stdout=output,
                stderr=output,
                **target.account.popen_arguments(),
            )
        if await process.exited():
            raise ProcessFailed(f"pg_upgrade failed: {await asyncio.to_thread(self._explanation)}")
        statements = catalog.upgraded_sql(target.major)
        await asyncio.to_thread(run_single_user, target, self.new, "template1", statements)

    def _prepare(self, former: PostgresBinaries, target: PostgresBinaries) -> None:
        initdb(self.new, target)
        # Users' views may call these, and pg_upgrade creates each database from template0.
        functions = replica_status.create_functions_sql().splitlines()
        run_single_user(target, self.new, "template0", functions)
        for directory, binaries in ((self.old, former), (self.new, target)):
            settings = {"dynamic_shared_memory_type": "mmap", "fsync": "off"}
            if any(_NO_TRIGGERS in each for each in binaries.major.master_grants):
                settings[_NO_TRIGGERS] = "off"
            contents = {
                "postgresql.conf": "".join(f"{k} = {v}\n" for k, v in settings.items()),
                "postgresql.auto.conf": "",
                "pg_hba.conf": f"local all {ADMIN} trust\n",  # the socket's directory is private
            }
            for name, text in contents.items():
                (directory / name).unlink(missing_ok=True)
                (directory / name).write_text(text)
                binaries.account.own(directory / name)

    def _explanation(self) -> str:
        """Its last words, and what it wrote to the files that those name."""
        lines = (self._root / _OUTPUT).read_text(errors="replace").splitlines()
        passed = max((n for n, line in enumerate(lines) if line.endswith(" ok")), default=-1)
        said = lines[passed + 1 :]
        logs = self.new / "pg_upgrade_output.d"
        for report in logs.glob("*/*.txt"):
            said += report.read_text(errors="replace").splitlines()
        for log in logs.glob("*/log/*.log"):
            found = log.read_text(errors="replace").splitlines()
            said += [line for line in found if "error:" in line or "ERROR:" in line][-2:]
        text = " ".join(" ".join(line for line in said if str(self._root) not in line).split())
        return text[:_SHOWN_CHARACTERS]
