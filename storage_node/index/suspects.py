"""What reads, garbage collection and the scrubber found damaged in a volume, until it is repaired.

Nothing here is durable or complete: what is forgotten is found again by the next read or scrub.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final

from boreal.types import PageKey
from storage_node.index.layer_file import SealedLayer

MAX_PAGES: Final = 4096


class Suspects:
    """The pages and layers that wait for storage_node.pages.repair."""

    def __init__(self) -> None:
        self._pages: dict[PageKey, None] = {}
        """In the order of their turns."""
        self._layers: dict[SealedLayer, None] = {}
        self.publish: Callable[[int], None] = lambda _count: None
        """Called with their number whenever it may have changed."""

    def __len__(self) -> int:
        return len(self._pages) + len(self._layers)

    @property
    def layers(self) -> list[SealedLayer]:
        """All damaged layers. Some may have been dropped since."""
        return list(self._layers)

    def add_page(self, page: PageKey) -> None:
        """Note a page whose image or imported version is damaged or lost."""
        if len(self._pages) < MAX_PAGES:
            self._pages[page] = None
            self.publish(len(self))

    def add_layer(self, layer: SealedLayer) -> None:
        """Note a damaged layer."""
        self._layers[layer] = None
        self.publish(len(self))

    def next_pages(self, count: int) -> list[PageKey]:
        """Up to `count` pages. They move to the end, so that hopeless ones block no others."""
        pages = list(islice(self._pages, count))
        for page in pages:
            self._pages[page] = self._pages.pop(page)
        return pages

    def discard(self, *, pages: Iterable[PageKey] = (), layers: Iterable[SealedLayer] = ()) -> None:
        """Forget what needs no more repair."""
        for page in pages:
            self._pages.pop(page, None)
        for layer in layers:
            self._layers.pop(layer, None)
        self.publish(len(self))
