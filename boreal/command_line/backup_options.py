"""The option types and options about backups that several verbs share."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import click

from boreal.errors import BadUsage
from boreal.names import MAX_RETENTION_DAYS

_NONE: Final = "none"


class ArchiveUrl(click.ParamType):  # type: ignore[type-arg]  # generic only in newer click
    """The type of an option that takes an archive's URL. A plain path becomes a file:// URL."""

    name = "url"

    def __init__(self, *, may_be_none: bool = False) -> None:
        """Create the type. With `may_be_none`, it accepts `none` for the empty URL."""
        self._may_be_none = may_be_none

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Validate an archive's URL or directory, and return the URL in its normal form."""
        if self._may_be_none and value == _NONE:
            return ""
        if not value:
            self.fail("it is empty; give a URL or a directory, or leave the option out", param, ctx)
        from boreal.archive.url import check_url, directory_url

        try:
            # `s3:/bucket` is a mistyped URL, and must not become a local directory.
            is_url = re.match(r"[A-Za-z][A-Za-z0-9+.-]*:", value)
            return check_url(value if is_url else directory_url(Path(value).expanduser()))
        except BadUsage as error:
            self.fail(error.message, param, ctx)


class RetentionDays(click.IntRange):
    """The type of an option that takes a backup retention period; 0 turns backups off."""

    name = "days"

    def __init__(self) -> None:
        super().__init__(0, MAX_RETENTION_DAYS)


retention_option = click.option(
    "--retention",
    type=RetentionDays(),
    help="Back up the cluster continuously, and keep the backup for this many days; 0 turns "
    "backups off.  [default: the fleet's retention period]",
)
master_key_option = click.option(
    "--master-key",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Decrypt an encrypted backup with the master key in this file.  [default: the "
    "fleet's master key]",
)
