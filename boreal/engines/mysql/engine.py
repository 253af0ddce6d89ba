"""MySQL 8.4 as a `boreal.engines.interface.Engine`."""

from __future__ import annotations

from functools import cached_property

from boreal.engines import MYSQL
from boreal.engines.interface import Engine, LogFormat, PageFormat, Redo, SettingRules
from boreal.engines.majors import DEFAULT


class MysqlEngine:
    """Imports each member on first use."""

    name = MYSQL
    wal_magic = DEFAULT.wal_magic

    @cached_property
    def log(self) -> LogFormat:
        """See `Engine.log`."""
        from boreal.engines.mysql import log_format

        return log_format

    @cached_property
    def pages(self) -> PageFormat:
        """See `Engine.pages`."""
        from boreal.engines.mysql.pages import PAGE_FORMAT

        return PAGE_FORMAT

    @cached_property
    def redo(self) -> Redo:
        """See `Engine.redo`."""
        from boreal.engines.mysql.redo import MysqlRedo

        return MysqlRedo()

    @cached_property
    def settings(self) -> SettingRules:
        """See `Engine.settings`."""
        from boreal.engines.mysql import settings

        return settings


ENGINE: Engine = MysqlEngine()
ENGINES = {MYSQL: ENGINE}
