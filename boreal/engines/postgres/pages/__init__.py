"""PostgreSQL's page format, as far as storage needs it. Pure.

`layout` is the page header, `visibility` the visibility map, `masks` the bits that may differ
between equivalent pages, and `compare` the comparison that `boreal verify` uses.
"""

from boreal.engines.page_digest import PagesDigest, digest_pages
from boreal.engines.postgres.pages.compare import same_page
from boreal.engines.postgres.pages.layout import (
    HEADER_BYTES,
    PageHeader,
    is_zero,
    page_lsn,
    set_page_lsn,
)
from boreal.engines.postgres.pages.masks import PageKind, mask_page

__all__ = [
    "HEADER_BYTES",
    "PageHeader",
    "PageKind",
    "PagesDigest",
    "digest_pages",
    "is_zero",
    "mask_page",
    "page_lsn",
    "same_page",
    "set_page_lsn",
]
