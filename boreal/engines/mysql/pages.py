"""What storage knows about the blocks of a MySQL volume: InnoDB's pages, and parts of files."""

from __future__ import annotations

from typing import Final

from boreal.engines.interface import PageFormat
from boreal.engines.mysql.items import PAGE_BYTES

PAGE_FORMAT: Final = PageFormat(PAGE_BYTES, sparse=True)
