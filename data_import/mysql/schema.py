"""Copies the definitions of the source's objects."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from boreal.mysql_inspection.definition_reader import Definition, DefinitionReader
from boreal.mysql_inspection.inventory import Name
from boreal.mysql_inspection.session import SqlFailed
from boreal.operations.printable import printable
from data_import.mysql.address import Address
from data_import.mysql.dump import Dump
from data_import.mysql.load import possible_definers
from data_import.mysql.target import target_session
from data_import.source import Job


@dataclass(frozen=True, slots=True, kw_only=True)
class Schema:
    """Creates the source's databases, tables and other objects in the new cluster."""

    address: Address

    def copy_all_but_triggers(self, job: Job, databases: Sequence[str]) -> None:
        """Create the databases with their tables, views, routines and disabled events."""
        with self.address.connect() as source:
            _create(job, DefinitionReader(source, databases).all_but_triggers())

    def copy_triggers(self, job: Job, databases: Sequence[str]) -> None:
        """Create the databases' triggers. Call it after the rows are copied, or they would fire."""
        with self.address.connect() as source:
            _create(job, DefinitionReader(source, databases).triggers())

    def copy_triggers_of(self, job: Job, table: Name) -> None:
        """Create the triggers of one table, after its rows are copied."""
        with self.address.connect() as source:
            _create(job, DefinitionReader(source, [table.schema]).triggers(table.name))


def _create(job: Job, definitions: Iterable[Definition]) -> None:
    """Run the definitions in the new cluster, replacing definers and options that it lacks."""
    with target_session(job.target) as target:
        dump = Dump(possible_definers(target))
        for definition in definitions:
            try:
                for sql in (*definition.before, dump.adapt(definition.text), *definition.after):
                    target.run(sql)
            except SqlFailed as error:
                raise error.during(f"creating {definition}") from None
    for notice in dump.notices():
        job.reporter.notice(printable(notice))
