"""The dialogue of `boreal import`: what it asks, and what it prints after each step."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

import click

from boreal.engines import MYSQL, POSTGRES, majors
from boreal.engines.versions import chosen_aurora_version, chosen_build, chosen_major
from boreal.errors import BadUsage
from boreal.model.import_record import Stage
from boreal.operations.new_cluster import NewCluster
from boreal.system.advice import advice
from boreal_cli.common import agrees
from boreal_cli.imports import view
from boreal_cli.summary import Terminal
from data_import import run
from data_import.destination import Destination
from data_import.kinds import check_settings, checked_source
from data_import.source import LiveSource, Method, Severity


@dataclass(frozen=True, slots=True, kw_only=True)
class Command:
    """One run of `boreal import`, with a method for each of its actions."""

    destination: Destination
    given: str
    """The value of --from; it may hold a password."""
    yes: bool
    as_json: bool

    def begin(
        self, new: NewCluster, method: Method, *, allow_untested: bool, check_only: bool
    ) -> None:
        """Check the source database and, unless `check_only`, import it.

        A physical import that was begun earlier is resumed.
        """
        name = self.destination.name
        if not check_only and method is not Method.LOGICAL and self.destination.is_physical():
            run.resume(self.destination, self.given, Terminal(err=self.as_json))
            self.status()
            return
        self.destination.check_available()
        if not check_only:
            self.destination.check_password()
        engine_version = new.server.engine_version
        # A dump's engine is not known yet, but only MySQL has such a version.
        engine = new.server.engine or (
            MYSQL if chosen_aurora_version(MYSQL, engine_version) else ""
        )
        is_mysql = engine == MYSQL or self.given.lower().startswith(f"{MYSQL}://")
        major = chosen_major(MYSQL if is_mysql else POSTGRES, engine_version)
        if build := chosen_build(engine_version):
            raise BadUsage(
                "an import uses the default build of its major version. Run "
                f"`boreal engines default {build}`, and give --engine-version only the number"
            )
        checked = checked_source(
            self.given,
            self.destination.place,
            method,
            majors.numbered(major),
            engine=engine,
            allow_untested=allow_untested,
        )
        source = checked.source
        if engine not in {"", source.engine}:
            raise BadUsage(
                f"the source needs the engine {source.engine}; leave out --engine and its version"
            )
        aurora_version = chosen_aurora_version(source.engine, engine_version)
        findings = [
            *checked.findings,
            *check_settings(checked, majors.numbered(major), aurora_version),
        ]
        severities = {finding.severity for finding in findings}
        result = {
            "source": source.address,
            "method": checked.method,
            "findings": view.findings_json(findings),
        }
        view.show_findings(findings, err=self.as_json)
        if check_only or Severity.REFUSED in severities:
            self._print({**result, "stage": "checked"})
            if Severity.REFUSED in severities:
                raise BadUsage("this source cannot be imported as it is; nothing was changed")
            return
        if Severity.LEFT_BEHIND in severities:
            self._confirm("Import it without these?")
        dsn = run.begin(
            self.destination,
            source,
            self.given,
            new,
            method=checked.method,
            major=major if source.engine == POSTGRES else 0,
            aurora_version=aurora_version,
            reporter=Terminal(err=self.as_json),
        )
        if isinstance(source, LiveSource):
            self._print({**result, "stage": Stage.FOLLOWING, "dsn": dsn}, view.next_step(name), dsn)
        else:
            self._print({**result, "stage": "finished", "dsn": dsn}, dsn)

    def status(self) -> None:
        """Show the import's stage and its lag behind the source."""
        record, status = run.status(self.destination, self.given)
        lines = view.status_lines(self.destination.name, record, status)
        self._print(view.status_json(record, status), *lines)

    def verify(self, wait_s: float) -> None:
        """Compare all tables with the source."""
        run.verify(self.destination, self.given, wait_s, Terminal(err=self.as_json))
        self._print({"stage": Stage.FOLLOWING}, view.next_step(self.destination.name))

    def finish(self, wait_s: float) -> None:
        """Cut over from the source to the imported cluster, and print how long that took."""
        seconds = run.finish(self.destination, self.given, wait_s, Terminal(err=self.as_json))
        self._print(
            {"stage": "finished", "cutover_s": round(seconds, 3)},
            f"The cut-over took {seconds:.1f} s. Point your clients at {self.destination.name}.",
        )

    def abort(self) -> None:
        """Remove all that the import has made."""
        self.destination.unfinished()
        self._confirm(f"End the import, and delete {self.destination.name} with all its data?")
        run.abort(self.destination, self.given, Terminal(err=self.as_json))
        self._print({"stage": "aborted"})

    def _confirm(self, question: str) -> None:
        if not self.yes and (self.as_json or not agrees(question)):
            raise BadUsage("nothing was changed; answer y, or say --yes in a script")

    def _print(self, result: Mapping[str, object], *lines: str) -> None:
        if self.as_json:
            click.echo(json.dumps({"name": self.destination.name, **result}, indent=2))
        else:
            for line in lines:
                click.echo(advice(line))
