"""Each major version of PostgreSQL as a `boreal.engines.interface.Engine`."""

from __future__ import annotations

from functools import cached_property

from boreal.engines.interface import Engine, LogFormat, PageFormat, Redo, SettingRules
from boreal.engines.majors import MAJORS, ORIGINAL, Major


class PostgresEngine:
    """The `Engine` for one major version of PostgreSQL. Each member is imported on first use."""

    def __init__(self, major: Major) -> None:
        self.name, self.wal_magic = major.volume_engine, major.wal_magic
        self._major = major

    @cached_property
    def log(self) -> LogFormat:
        """The functions that find and decode PostgreSQL's WAL records."""
        from boreal.engines.postgres import log_format

        return log_format

    @cached_property
    def pages(self) -> PageFormat:
        """The format of PostgreSQL's data pages."""
        from boreal.engines.postgres.pages.layout import PAGE_FORMAT

        return PAGE_FORMAT

    @cached_property
    def redo(self) -> Redo:
        """The redo that indexes this major version's WAL records and applies them to pages."""
        from boreal.engines.postgres.redo.dispatch import RmgrRedo
        from boreal.engines.postgres.redo.postgres_redo import PostgresRedo

        return PostgresRedo(RmgrRedo(self._major), self._major)

    @cached_property
    def settings(self) -> SettingRules:
        """The rules for the PostgreSQL settings that users may change."""
        from boreal.engines.postgres import settings

        return settings


ENGINES: dict[str, Engine] = {each.volume_engine: PostgresEngine(each) for each in MAJORS.values()}
ENGINE = ENGINES[ORIGINAL.volume_engine]
