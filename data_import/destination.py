"""The cluster that an import fills: its catalog entry, its endpoint and the source's password."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from boreal.client.control import Place, connect, of_control_plane
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.data_dir import IMPORT_SOURCE
from boreal.model.import_record import ATTRIBUTE, Record, Stage, record_of
from boreal.model.loopback import Hosts
from boreal.names import FIRST
from boreal.operations.reporter import Reporter
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, CatalogListing, ClusterSpec
from boreal.system.files import remove_with_drafts, write_atomic
from boreal.urls import connection_string
from data_import.source import Job, Target


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """The cluster into which a database is imported, identified by name. It need not exist yet."""

    place: Place
    name: str
    master_password: str = ""
    """The master password. It is set only for a remote control plane, which does not reveal it."""

    def entry(self) -> CatalogEntry | None:
        """Read the cluster's catalog entry; None if there is no such cluster."""
        return next(iter(self._listing(self.name).entries), None)

    def runtime(self) -> str:
        """The name of the control plane's runtime; empty if it has none."""
        return self._listing(FIRST).runtime

    def check_available(self) -> None:
        """Check that the name is free and the control plane can start instances; else BadUsage."""
        if entry := self.entry():
            unfinished = f"; `boreal import {self.name}` shows its unfinished import"
            raise BadUsage(
                f"there is a cluster {self.name} already, and an import needs a new one"
                f"{unfinished if record_of(entry.spec) else ''}"
            )
        if not self.runtime():
            raise BadUsage(
                "this control plane cannot start instances, which an import needs; "
                "`make compose-up RUNTIME=docker` starts one that can"
            )

    def is_physical(self) -> bool:
        """Whether the cluster has an unfinished physical import."""
        entry = self.entry()
        return bool(entry and entry.spec.origin.physical_import and record_of(entry.spec))

    def check_password(self) -> None:
        """Check that the master password is known; else BadUsage."""
        if not isinstance(self.place, ClusterConfig) and not self.master_password:
            raise BadUsage("with --control, an import needs --master-password-file")

    def unfinished(self) -> tuple[CatalogEntry, Record]:
        """Read the cluster's entry and its import's record. BadUsage if either does not exist."""
        entry = self.entry()
        if entry is None:
            raise BadUsage(f"there is no cluster {self.name}; --from begins an import into it")
        record = record_of(entry.spec)
        if record is None:
            raise BadUsage(f"the cluster {self.name} has no unfinished import")
        return entry, record

    def job(self, reporter: Reporter) -> Job:
        """Build the `Job` of the cluster's unfinished import. BadUsage if there is none."""
        entry, record = self.unfinished()
        notes = dict(record.notes)

        def remember(more: Mapping[str, str]) -> None:
            self._change(record, lambda now, spec: _with_notes(now, more).store(spec))
            notes.update(more)

        return Job(
            name=self.name,
            token=record.token,
            target=self._target(entry),
            reporter=reporter,
            notes=notes,
            remember=remember,
        )

    def dsn(self, entry: CatalogEntry) -> str:
        """The cluster's connection string, whether or not it accepts connections yet."""
        if home := self._home():
            return cluster.load(home).dsn
        placement = entry.state.placement
        return connection_string(entry.spec.engine, placement.writer_host, placement.port)

    def follow(self, record: Record) -> None:
        """Record in the catalog that the import's initial copy is complete, and that the cluster
        now follows its source.
        """
        volume_id = self.unfinished()[0].state.volume_id

        def change(now: Record, spec: ClusterSpec) -> None:
            replace(now, stage=Stage.FOLLOWING, volume_id=volume_id).store(spec)

        self._change(record, change)

    def complete(self, record: Record) -> None:
        """End the import: delete its record and the stored source URL, and apply its auto-pause."""

        def change(now: Record, spec: ClusterSpec) -> None:
            del spec.attributes[ATTRIBUTE]
            spec.pause_after_s = now.pause_after_s

        self._change(record, change)
        self.forget_source()

    def forget_source(self) -> None:
        """Delete the source's URL and password that `keep_source` has stored."""
        if home := self._home():
            remove_with_drafts(home / IMPORT_SOURCE)

    def keep_source(self, given: str) -> None:
        """Keep the source's URL with its password for later commands, if the cluster is local."""
        if home := self._home():
            write_atomic(home / IMPORT_SOURCE, given)

    def kept_source(self) -> str:
        """The source's URL that `keep_source` has stored; empty if there is none."""
        home = self._home()
        return (
            (home / IMPORT_SOURCE).read_text() if home and (home / IMPORT_SOURCE).exists() else ""
        )

    def _home(self) -> Path | None:
        if not isinstance(self.place, ClusterConfig):
            return None
        return cluster.directory_of(self.place.fleet.directory, self.name)

    def _target(self, entry: CatalogEntry) -> Target:
        placement = entry.state.placement
        local = self.place.fleet.master_password if isinstance(self.place, ClusterConfig) else ""
        # An advertised name need not resolve here.
        host = Hosts(placement.loopback_network).writer if local else placement.writer_host
        return Target(host=host, port=placement.port, password=self.master_password or local)

    def _listing(self, name: str) -> CatalogListing:
        async def ask() -> CatalogListing:
            async with connect(self.place) as control:
                return await of_control_plane(control.catalog.listing(name), self.place)

        return asyncio.run(ask())

    def _change(self, record: Record, change: Callable[[Record, ClusterSpec], None]) -> None:
        def checked(spec: ClusterSpec) -> None:
            now = record_of(spec)
            if now is None or now.token != record.token:
                raise BadUsage(f"another command has ended the import into {self.name}")
            change(now, spec)

        async def update() -> None:
            async with connect(self.place) as control:
                await of_control_plane(control.catalog.update(self.name, checked), self.place)

        asyncio.run(update())


def _with_notes(record: Record, more: Mapping[str, str]) -> Record:
    return replace(record, notes={**record.notes, **more})
