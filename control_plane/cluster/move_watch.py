"""The in-memory state of a volume switch: the storage nodes' answers, and the time in its stage."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from boreal.types import NodeName, VolumeId
from control_plane.cluster.liveness import Clock
from control_plane.cluster.view import Move, MoveStage, MoveView, PointAnswer

Answers = Mapping[VolumeId, PointAnswer]
"""One node's answers, by the new volume."""


class MoveWatch:
    """Not durable: after a restart of the control plane each stage gets its full timeout again."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._answers: dict[NodeName, Answers] = {}
        self._stage: tuple[VolumeId, MoveStage] | None = None
        self._since = 0.0

    def answered(self, node: NodeName, answers: Answers) -> None:
        """Replace a storage node's answers."""
        self._answers[node] = answers

    def view(
        self, move: Move | None, alive: Iterable[NodeName], *, parent_rests: bool
    ) -> MoveView | None:
        """The volume switch at this moment."""
        if move is None:
            self._stage = None
            return None
        if self._stage != (move.volume, move.stage):
            self._stage = move.volume, move.stage
            self._since = self._clock()
        told = {name: self._answers.get(name, {}).get(move.volume) for name in alive}
        return MoveView(
            move=move,
            answers={name: answer for name, answer in told.items() if answer is not None},
            stage_s=self._clock() - self._since,
            parent_rests=parent_rests,
        )
