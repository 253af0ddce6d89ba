"""The pgbench workload: pgbench runs a user's script, for load only."""

from __future__ import annotations

import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import count
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict, make_conninfo

from boreal.engines import POSTGRES
from boreal.engines.postgres.installation import client_program
from boreal.system.environment import for_client
from lab.results.history import Operation, Outcome
from lab.workloads.script import Script

_ROUND_S = 2
"""The length of one pgbench run. It is restarted so often because it never reconnects a client."""
_TIMEOUT_S = 10.0
_RETRY_S = 0.2
_SCRIPT = "script.pgbench"
"""The name of the script's copy in plain UTF-8. pgbench would send a byte order mark to the
server.
"""


class Pgbench(Script):
    """A workload in which pgbench runs a user's script; see `PgbenchClients`."""

    def unsupported(self, engine: str) -> str:
        """Return why pgbench cannot run on this engine; empty for PostgreSQL."""
        return "" if engine == POSTGRES else "pgbench needs PostgreSQL; use the kind `script`"


class PgbenchClients:
    """Runs pgbench as a workload's clients, and builds the history from its transaction log."""

    def __init__(
        self,
        workload: Script,
        dsn: str,
        *,
        clients: int,
        rate: float | None,
    ) -> None:
        self._workload = workload
        self._clock = workload.clock
        self._clients = clients
        where = conninfo_to_dict(dsn)
        isolation = workload.options["isolation"].replace(" ", "\\ ")
        self._environment = for_client(
            {
                "LD_PRELOAD": "",  # its log must have the lab's clock, not the fleet's
                "PGPASSWORD": str(where.pop("password", "")),  # not on the public command line
                "PGOPTIONS": f"-c default_transaction_isolation={isolation}",
            }
        )
        self._command = [
            str(client_program("pgbench")),
            *("--no-vacuum", "--log", f"--time={_ROUND_S}", f"--client={clients}"),
            f"--file={_SCRIPT}",
            *([f"--rate={rate}"] if rate else []),
            make_conninfo("", **where),
        ]
        self._operations: list[Operation] = []
        self._stopping = threading.Event()
        self._pool = ThreadPoolExecutor(1)
        self._running: Future[None]
        self.progress: Mapping[Outcome, int] = {}

    def start(self) -> None:
        """Start running pgbench. Call this once."""
        self._running = self._pool.submit(self._run)

    def stop(self) -> list[Operation]:
        """Stop after the current pgbench run, and return the history."""
        self._stopping.set()
        self._pool.shutdown()
        self._running.result()
        return self._operations

    def _run(self) -> None:
        for first_client in count(1, self._clients):
            began_s = self._clock()
            with tempfile.TemporaryDirectory(prefix="boreal-pgbench-") as scratch:
                error = self._round(scratch, first_client)
                found = list(self._logged(Path(scratch), first_client))
            if error:
                times = found[-1].ended_s if found else began_s, self._clock()
                found.append(self._operation(first_client, times, Outcome.UNKNOWN, error))
            self._operations += found
            self.progress = Counter(self.progress) + Counter(each.outcome for each in found)
            if self._stopping.wait(_RETRY_S if error else 0):
                return

    def _round(self, scratch: str, number: int) -> str:
        """Run pgbench once, and return its error, if any."""
        Path(scratch, _SCRIPT).write_bytes(self._workload.statements.encode())
        try:
            done = subprocess.run(
                self._command,
                cwd=scratch,
                env={**self._environment, "PGBENCH_RANDOM_SEED": f"{self._workload.seed}{number}"},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_ROUND_S + _TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return "no answer"
        error = done.stderr.decode(errors="replace").partition("error: ")[2].partition("\n")[0]
        return (error or "pgbench failed") if done.returncode else ""

    def _logged(self, scratch: Path, first_client: int) -> Iterator[Operation]:
        """Parse pgbench's transaction logs into operations.

        A line has: client, number, µs or `failed`, script, end in s and µs, schedule lag.
        """
        zero_s = time.time() - self._clock()
        for path in scratch.glob("pgbench_log.*"):
            for line in path.read_text().split("\n")[:-1]:  # the last line may be incomplete
                client, _, took, _, seconds, micros, *overdue = line.split()
                ended_s = int(seconds) + int(micros) / 1e6 - zero_s
                outcome = Outcome.OK if took.isdecimal() else Outcome.FAILED
                took_us = int(took) - sum(map(int, overdue)) if outcome is Outcome.OK else 0
                times = ended_s - took_us / 1e6, ended_s
                yield self._operation(first_client + int(client), times, outcome)

    def _operation(
        self, client: int, times: tuple[float, float], outcome: Outcome, error: str = ""
    ) -> Operation:
        return Operation(
            workload=self._workload.name,
            client=client,
            asked_s=times[0],
            ended_s=times[1],
            outcome=outcome,
            steps=(("script", self._workload.options["file"]),),
            error=error,
        )
