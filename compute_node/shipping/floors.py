"""How far back the volume is kept: what the writer tells the storage nodes of it (the PGMRPL)."""

from __future__ import annotations

from collections import deque

from boreal.types import KEPT_BUNDLES, Lsn, record_end_before


class GcHorizons:
    """The writer's share in garbage collection. Pure.

    Invariant: neither floor shrinks; `pgmrpl` is a record's end, at or below the read point, the
    redo of each of the bundles kept, what readers may still ask for and what replication slots
    need, and every storage node has held all below it. (A record's end: a node that loses power may
    lose the beginning of a record again, and it would be nowhere.)
    """

    def __init__(self, *, start: Lsn, restored_redo: Lsn) -> None:
        """`start` is where the writer's WAL begins, `restored_redo` where its replay began.

        Older bundles than the one restored may be kept; a storage node looks after its own.
        """
        self._redos = deque([record_end_before(restored_redo)], KEPT_BUNDLES)
        self.read_point = start
        """Where the writer's missing pages are read at; storage has what it takes for that."""
        self.pgmrpl = Lsn(0)
        """Nobody goes back below it; 0: nobody knows yet."""

    def bundle_stored(self, redo: Lsn) -> None:
        """A bundle is on a write quorum, and the log up to its end is durable."""
        self._redos.append(record_end_before(redo))

    @property
    def wants_read_point(self) -> bool:
        """Whether the read point is due to rise: only then is storage worth asking how far."""
        return self._read_points()[-1] > self.read_point

    def raise_read_point(self, indexed: Lsn) -> None:
        """Raise the read point, if it is due, to what storage can serve: it indexed so far."""
        servable = [redo for redo in self._read_points() if redo <= indexed]
        self.read_point = max([self.read_point, *servable])

    def advance(
        self,
        held_everywhere: Lsn | None,
        followers_floor: Lsn | None,
        slots_floor: Lsn | None = None,
    ) -> None:
        """Raise the PGMRPL as far as is right now.

        `held_everywhere`: below it every node has the log; None while one has not been heard of.
        `followers_floor`: no reader asks for a page as of an older LSN; None: there are no readers.
        `slots_floor`: no slot's client needs older log; None: there are no slots.
        """
        others = [
            record_end_before(lsn) for lsn in (followers_floor, slots_floor) if lsn is not None
        ]
        floor = min(self._redos[0], self.read_point, *others)
        if held_everywhere is not None and held_everywhere >= floor:
            self.pgmrpl = max(self.pgmrpl, floor)

    def _read_points(self) -> list[Lsn]:
        """Where the read point may be, oldest first."""
        # Not the newest: the index need not have come so far. Nor, if possible, the oldest: a page
        # that is on its way when the next bundle is stored should still be there.
        return list(self._redos)[: (len(self._redos) + 1) // 2]
