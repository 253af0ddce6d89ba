"""The interface between `boreal import` and a kind of source."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Protocol, runtime_checkable

from boreal.errors import BadUsage, Failed
from boreal.names import MASTER_USER
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter

DATABASE_NOTE = "database"
"""A key of `Job.notes`: the database for the connection string that the user gets."""
OTHER_SETTINGS = "settings that differ from the new cluster's; `boreal settings` changes them"
"""The text of the finding of `LiveSource.check_settings`."""
_NAMES_SHOWN = 8


class CopyInterrupted(Failed):
    """A server was lost during `Source.copy`, and is back. The caller aborts and starts over."""

    retryable = True


class Method(StrEnum):
    """How a running PostgreSQL is imported."""

    AUTO = "auto"
    PHYSICAL = "physical"
    """A copy of all databases by base backup and WAL. The replicator fills the volume."""
    LOGICAL = "logical"
    """A copy of one database by SQL. Every source but a running PostgreSQL uses this method too."""


class Severity(StrEnum):
    """What a finding means for the import."""

    REFUSED = "refused"
    """The import does not begin, because the copy would be wrong or the source harmed."""
    LEFT_BEHIND = "left behind"
    """Something is not copied, or is changed by the copy. The user has to agree."""
    NOTE = "note"
    """Nothing is lost, but the user should know."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One result of the check of a source."""

    severity: Severity
    text: str
    """The finding's message: the cause, and the remedy if there is one."""
    objects: tuple[str, ...] = ()
    """The names of the objects that the finding applies to. The terminal shows the first few."""

    def __str__(self) -> str:
        names = ", ".join(self.objects[:_NAMES_SHOWN])
        if len(self.objects) > _NAMES_SHOWN:
            names += f" and {len(self.objects) - _NAMES_SHOWN} more"
        return printable(f"{self.text}: {names}" if names else self.text)


def begun_by_release_1(job: Job) -> BadUsage:
    """Build the error for an import whose notes are those of release 1.2 or an earlier one."""
    return BadUsage(
        f"a release of Boreal before 2.0 began this import. Remove it with `boreal import "
        f"{job.name} --abort`, and import again"
    )


def refused(text: str, objects: Sequence[str] = ()) -> Finding:
    """Build a finding that prevents the import."""
    return Finding(severity=Severity.REFUSED, text=text, objects=tuple(objects))


def left_behind(text: str, objects: Sequence[str] = ()) -> Finding:
    """Build a finding about something that the new cluster will lack."""
    return Finding(severity=Severity.LEFT_BEHIND, text=text, objects=tuple(objects))


def note(text: str, objects: Sequence[str] = ()) -> Finding:
    """Build a finding that only informs the user."""
    return Finding(severity=Severity.NOTE, text=text, objects=tuple(objects))


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The new cluster's writer endpoint, and its master user."""

    host: str
    port: int
    user: str = MASTER_USER
    password: str = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """What a source needs for one import: the new cluster, the reporter and durable notes."""

    name: str
    """The name of the new cluster."""
    token: str
    """Twelve hexadecimal digits that identify this import, for names of objects on the source."""
    target: Target
    reporter: Reporter
    notes: Mapping[str, str]
    """The import's durable key-value notes, which `remember` has stored in this run of the command
    or an earlier one.
    """
    remember: Callable[[Mapping[str, str]], None]
    """A function that adds to `notes` durably.

    The notes are in the catalog: keep them short, and never store a secret.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Status:
    """How far the new cluster is behind a live source."""

    lag_bytes: int | None = None
    lag_s: float | None = None
    problems: tuple[str, ...] = ()
    """What keeps the import from advancing or finishing, each with its remedy."""
    notes: tuple[str, ...] = ()
    """What would make the cut-over take long, each with its remedy."""


class Source(Protocol):
    """A server or file to import. Methods raise BorealError, with no password in the message."""

    @property
    def engine(self) -> str:
        """The engine of the new cluster."""

    @property
    def address(self) -> str:
        """The URL without its password, or the absolute path. `open_source` accepts it."""

    def check(self) -> Sequence[Finding]:
        """Inspect the source and change nothing. The new cluster does not exist yet."""

    def copy(self, job: Job) -> None:
        """Fill the new cluster. Call `check` on the same object first.

        A live source returns once the cluster follows it without this process. After an exception
        the caller aborts the import and drops the cluster.
        """


@runtime_checkable
class ConfiguredSource(Source, Protocol):
    """A source that decides some settings of the new cluster."""

    def initial_settings(self) -> Mapping[str, str]:
        """The settings that the new cluster must be created with."""


@runtime_checkable
class LocalizedSource(Source, Protocol):
    """A source that can decide the locale of a new cluster of PostgreSQL."""

    def cluster_locale(self) -> str:
        """The locale that the source gives the database `postgres`, which every cluster has; empty
        for a new cluster's default. Call `check` first.
        """


@runtime_checkable
class LiveSource(Source, Protocol):
    """A running server, whose changes the new cluster applies until the cut-over."""

    def check_settings(self, defaults: Mapping[str, str]) -> Sequence[Finding]:
        """Name the server's settings that change what clients see, and that the new cluster will
        not have. `defaults` are those of its defaults that are not the engine's own.
        """

    def status(self, job: Job) -> Status:
        """Measure the lag, and find what would prevent or slow the cut-over."""

    def finish(self, job: Job, wait_s: float) -> None:
        """Cut over, waiting up to `wait_s` for writes to stop. Repeatable after any failure."""

    def abort(self, token: str) -> None:
        """Remove all that the import has put on the source. Repeatable, at any stage.

        The new cluster may be unreachable. The caller drops it afterwards.
        """

    def cleanup_hint(self, token: str) -> str:
        """How to do the work of `abort` by hand; empty if nothing is ever left on the source."""


@runtime_checkable
class LogicalSource(LiveSource, Protocol):
    """A running server whose rows are copied by SQL, and so can come to differ."""

    def verify(self, job: Job, wait_s: float) -> None:
        """Compare all tables while writes go on, after up to `wait_s` for the lag. Repeatable.

        Failed if a replicated table differs afterwards, or the cut-over would fail.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class Checked:
    """A source, with the import method chosen for it and the findings of its check."""

    source: Source
    method: Method
    findings: Sequence[Finding]
