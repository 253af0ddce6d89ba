"""Scripted scenarios: the stories, and coincidences of faults that a random scenario seldom has."""

from dataclasses import replace
from math import inf

from tests.simulation.scenario import NODES, WRITER, Fault, Kind
from tests.simulation.stories import STORIES, script

_RACE = STORIES["fence-races-append"].scenario
_DRAIN = (0.1, Kind.DRAIN, ("sn-1",))
_FENCED = "db-2 calls GetLog"
"""The step at which the new writer has fenced a quorum, and has sent no lineage yet."""
_ANNOUNCED = "action=announce"

_RECOVERIES = {
    "power-cut-in-a-truncation": replace(
        _RACE, faults=(*_RACE.faults, Fault(3.9, Kind.POWER_CUT_AT_SYNC, NODES[4:], 3.0))
    ),
    "former-wal-through-two-failovers": script(
        (0.5, Kind.CUT, ("control", *NODES[:4]), 4.0, (WRITER,)),
        (0.5, Kind.CUT, NODES[4:], 11.0, ("db-2", *NODES[:4])),
        (2.5, Kind.ISOLATE, NODES[4:], 9.0),
        (7.0, Kind.FAILOVER, (WRITER,)),
        commits_per_s=10,
    ),
    "recovery-with-laggards": script(
        (0.1, Kind.KILL, ("sn-6",), 7.0),
        (0.1, Kind.CUT, NODES[3:], 6.0, NODES),
        (0.1, Kind.CUT, ("sn-6",), 10.0, NODES),
        (0.1, Kind.CUT, ("sn-4",), 6.0, ("db-1",)),
        (1.5, Kind.KILL, (WRITER,), 5.0),
        (1.5, Kind.KILL, ("sn-5",), 0.2, (), "db-2 calls Adopt"),
    ),
    "recovery-with-three-nodes": script((0.5, Kind.KILL, (WRITER, *NODES[3:]), 3.0)),
    "node-misses-a-recovery": script(
        (0.5, Kind.KILL, (WRITER, "sn-6"), 3.0), (0.5, Kind.CUT, ("sn-6",), 6.0, NODES)
    ),
    "append-between-fence-and-adopt": script(
        (0.5, Kind.FREEZE, (WRITER,), 5.0),
        (0.5, Kind.CUT, ("db-2",), 4.5, NODES, _FENCED),
        (0.5, Kind.KILL, NODES[4:], 0.5, (), _FENCED),
    ),
    "peer-adopts-before-a-catch-up-reads": script(
        (0.5, Kind.KILL, ("sn-6",), 3.5),
        (1.0, Kind.CUT, (WRITER,), 1.0, NODES[:4]),
        (2.0, Kind.KILL, (WRITER,), 6.0),
        (1.0, Kind.CUT, ("sn-5",), 3.5, ("db-2", *NODES[:4])),
        (0.5, Kind.CUT, ("sn-6",), 8.0, ("db-2", *NODES[:4])),
        (4.0, Kind.CUT, ("sn-6",), 3.0, ("sn-5",), "sn-6 calls GetLog"),
    ),
}
_POWER_CUTS = {
    "power-cut-of-all": script((2.0, Kind.POWER_CUT, NODES, 0.5)),
    "power-cut-after-failed-syncs": script(
        (0.5, Kind.FAIL_SYNCS, NODES, 1.0), (3.0, Kind.POWER_CUT, NODES, 0.5)
    ),
}
_OVERLAPS = {
    "writer-is-muted-with-groups-in-flight": script(
        (2.0, Kind.MUTE, (WRITER,), 4.0), commits_per_s=20, delay_s=0.1
    ),
    "disks-fill-with-groups-in-flight": script(
        (1.5, Kind.FILL_DISK, NODES[:3], 2.0), commits_per_s=20, delay_s=0.03
    ),
}
_REBUILDS = {
    "slow-rebuild-without-a-zone": script(
        (0.1, Kind.KILL, NODES[4:], 16.0),
        *((0.2, Kind.BULK_LOAD, (WRITER,)) for _ in range(4)),
        (5.0, Kind.LOSE_DISK, ("sn-2",), 0.1),
        (5.0, Kind.SLOW, ("sn-2",), 10.0),
        page_copies=3,
    ),
    "lost-copy-of-a-waiting-commit": script(
        (0.1, Kind.KILL, ("control", *NODES[4:]), 8.0),
        (1.0, Kind.KILL, ("sn-4",), 5.0),
        (2.0, Kind.LOSE_DISK, ("sn-1",), 0.1),
    ),
    "rebuild-among-laggards": script(
        (0.1, Kind.CUT, NODES[4:], 20.0, (WRITER, "sn-1", "sn-3", "sn-4")),
        (0.1, Kind.CUT, NODES[4:], 1.5, ("sn-2",)),
        (1.5, Kind.LOSE_DISK, ("sn-2",), 0.1),
        (1.5, Kind.CUT, ("sn-2",), 18.0, ("sn-1", "sn-3", "sn-4")),
    ),
    "rebuild-between-fence-and-adopt": script(
        (0.1, Kind.CUT, NODES[4:], 11.0, ("db-2",)),
        (0.5, Kind.KILL, (WRITER,), 11.0),
        (0.5, Kind.CUT, ("db-2",), 8.0, NODES, _FENCED),
        (0.5, Kind.LOSE_DISK, ("sn-2",), 0.1, (), _FENCED),
    ),
    "recovery-waits-for-a-rebuild": script(
        (0.5, Kind.KILL, NODES[4:], inf),
        (0.5, Kind.KILL, (WRITER,), 1.0),
        (0.5, Kind.LOSE_DISK, ("sn-2",), 4.0),
    ),
    "two-evicted-and-two-lost": script(
        (0.1, Kind.KILL, NODES[4:], 12.0),
        (1.0, Kind.BULK_LOAD, (WRITER,)),
        (11.5, Kind.LOSE_DISK, NODES[2:4], 0.5),
    ),
}
_DELETIONS = {
    "all-disks-full": script((0.5, Kind.FILL_DISK, NODES, 2.0)),
    "new-writer-never-hears-a-node": script(
        (0.1, Kind.KILL, ("sn-1",), 12.0),
        (0.5, Kind.FAILOVER, (WRITER,)),
        (3.0, Kind.BULK_LOAD, (WRITER,)),
        page_copies=3,
    ),
    "slow-node-in-a-load": script(
        *((0.1, Kind.BULK_LOAD, (WRITER,)) for _ in range(2)), (0.1, Kind.SLOW, ("sn-6",), 5.0)
    ),
    "restart-after-a-deletion": script((0.1, Kind.BULK_LOAD, (WRITER,)), (8.0, Kind.KILL, NODES)),
}
_REPLACEMENTS = {
    "members-fail-after-a-replacement": script(
        _DRAIN,
        (0.1, Kind.KILL, ("sn-3",), 0.1, (), "sn-7 copy rebuilt"),
        (0.1, Kind.LOSE_DISK, ("sn-2",), 0.1, (), "sn-7 copy rebuilt"),
    ),
    "members-miss-a-replacement": script(
        _DRAIN, (0.1, Kind.CUT, NODES[:3], 6.0, ("control",), _ANNOUNCED)
    ),
    "quorum-only-with-the-former-member": script(
        _DRAIN, (0.1, Kind.ISOLATE, (*NODES[4:], "sn-7"), 3.0, (), _ANNOUNCED), commits_per_s=10
    ),
    "writer-misses-a-replacement": script(
        (0.0, Kind.KILL, ("db-2",), 5.0),
        _DRAIN,
        (0.1, Kind.CUT, (WRITER,), 5.0, ("control",), "action=begin"),
        (1.0, Kind.BULK_LOAD, (WRITER,)),
        (0.1, Kind.CUT, ("sn-7",), 2.1, NODES, _ANNOUNCED),
    ),
    "former-member-renews-a-lease": script(
        (0.0, Kind.KILL, ("db-2",), 5.0),
        _DRAIN,
        (0.1, Kind.CUT, (WRITER,), 5.0, ("control",), "action=begin"),
        (1.2, Kind.CUT, (WRITER,), 4.0, NODES[1:4]),
    ),
}

RARE = _RECOVERIES | _POWER_CUTS | _OVERLAPS | _REBUILDS | _DELETIONS | _REPLACEMENTS
SCRIPTS = {name: story.scenario for name, story in STORIES.items()} | RARE
