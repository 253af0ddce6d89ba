"""MySQL 8.4 as a `boreal.engines.interface.Engine`."""

from __future__ import annotations

from functools import cached_property

from boreal.engines import MYSQL
from boreal.engines.interface import Engine, LogFormat, PageFormat, Redo, SettingRules
from boreal.engines.majors import ORIGINAL


class MysqlEngine:
    """MySQL's implementation of `Engine`. Each member is imported on first use."""

    name = MYSQL
    wal_magic = ORIGINAL.wal_magic

    @cached_property
    def log(self) -> LogFormat:
        """The functions that find and decode a MySQL volume's WAL records."""
        from boreal.engines.mysql import log_format

        return log_format

    @cached_property
    def pages(self) -> PageFormat:
        """The format of a MySQL volume's data pages."""
        from boreal.engines.mysql.pages import PAGE_FORMAT

        return PAGE_FORMAT

    @cached_property
    def redo(self) -> Redo:
        """The redo that indexes a MySQL volume's WAL records and applies them to pages."""
        from boreal.engines.mysql.redo import MysqlRedo

        return MysqlRedo()

    @cached_property
    def settings(self) -> SettingRules:
        """The rules for the MySQL settings that users may change."""
        from boreal.engines.mysql import settings

        return settings


ENGINE: Engine = MysqlEngine()
ENGINES = {MYSQL: ENGINE}
