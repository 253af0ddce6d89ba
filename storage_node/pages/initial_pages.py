"""A volume's initial pages: its imported ones, or for a branch its parent's at the branch point."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from boreal.types import PageKey, RelationFork
from storage_node.index.stored_run import StoredRun


class InitialPages(Protocol):
    """The pages to which a volume's first WAL records apply. They never change."""

    def page(self, page: PageKey) -> bytes | None:
        """Read one initial page; None if it does not exist. Raises CorruptData or
        NotMaterializable.
        """

    def fill(
        self, run: StoredRun, fork: RelationFork, blocks: Sequence[int], places: Iterable[int]
    ) -> None:
        """Put the initial page `blocks[at]` into the page buffer `run`, for each index `at` in
        `places`. Both sequences are ascending.

        One that does not exist may be put as zeros. It may skip any page, such as a damaged one:
        read such a page with the method `page`.
        """


def move_pages(source: StoredRun, target: StoredRun, places: Sequence[int]) -> None:
    """Put the pages that `source` has into `target`: page `n` at the ascending `places[n]`.

    `source` must not be used afterwards.
    """
    if len(places) == len(target.present) and 0 not in source.present:
        target.pages, target.present[:] = source.pages, source.present
        return
    for at, place in enumerate(places):
        if source.present[at]:
            target.put(place, source.page(at))
