"""The id by which a writer tells whether the subscriptions in its catalogs may go on. Pure.

A publisher does not resend changes that a subscriber has confirmed. So a subscription must stop in
a copy of its cluster, which has another `origin`, and when its own cluster gives up commits, which
raises `rewound_at`.
"""

from __future__ import annotations

from dataclasses import dataclass

_SEPARATOR = "@"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterId:
    """The parts of `ClusterIdentity.id`."""

    origin: str
    """What a cluster keeps for life, and shares with the other members of its global cluster."""
    rewound_at: int = 0
    """The epoch that began with its last backtrack or region failover; 0 if it had none.

    A member of a global cluster knows only of its own failovers, so a lower value means nothing.
    """

    @classmethod
    def parse(cls, text: str) -> ClusterId:
        """Parse the result of `str`."""
        origin, _, epoch = text.partition(_SEPARATOR)
        return cls(origin=origin, rewound_at=int(epoch or 0))

    def __str__(self) -> str:
        return f"{self.origin}{_SEPARATOR}{self.rewound_at}" if self.rewound_at else self.origin


def rewound(cluster_id: str, epoch: int) -> str:
    """Return the id of a cluster that goes on under `epoch` without some of its commits."""
    return str(ClusterId(origin=ClusterId.parse(cluster_id).origin, rewound_at=epoch))
