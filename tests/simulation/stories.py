"""Scripted scenarios that each teach a part of the protocol."""

from dataclasses import dataclass

from tests.simulation.scenario import NODES, WRITER, Fault, Kind, Scenario


@dataclass(frozen=True, slots=True, kw_only=True)
class Story:
    """A scenario, what it teaches, and the log lines that show it, in their order."""

    lesson: str
    scenario: Scenario
    shows: tuple[str, ...]


def script(*faults, **options):
    """A scenario of these faults, each given as the fields of a `Fault`."""
    return Scenario(seed=0, faults=tuple(Fault(*each) for each in faults), **options)


STORIES = {
    "fence-races-append": Story(
        lesson="db-1 loses the control plane and four storage nodes, and goes on appending to the "
        "other two. db-2 fences the four, and begins its epoch where their WAL ends. The two "
        "truncate what they alone had: no commit in it was acknowledged. db-1 learns of the new "
        "epoch from the first node that refuses it.",
        scenario=script(
            (0.5, Kind.CUT, ("control", *NODES[:4]), 4.0, (WRITER,)),
            (0.5, Kind.FREEZE, ("db-2",), 1.0),
            (1.5, Kind.ISOLATE, NODES[4:], 2.5),
            commits_per_s=10,
        ),
        shows=("recovery planned epoch=3", "writer serves epoch=3", "fenced"),
    ),
    "second-failure": Story(
        lesson="The writer loses power with a zone. The reader is promoted, but its link is slow, "
        "and it is killed during its recovery. Its epoch is never used again: the next writer "
        "fences the four remaining nodes under a new one, and finds every acknowledged commit.",
        scenario=script(
            (0.5, Kind.POWER_CUT, (WRITER, "sn-1", "sn-2"), 6.0),
            (2.0, Kind.SLOW, ("db-2",), 1.2),
            (3.2, Kind.KILL, ("db-2",), 0.3),
        ),
        shows=("epoch=3 instance=db-2", "db-2 is killed", "planned epoch=4", "serves epoch=4"),
    ),
    "eviction": Story(
        lesson="While sn-6 is down, the others keep all WAL for it, up to a limit. Then it is "
        "evicted, and garbage collection goes on. On its return no peer has the WAL that it lacks, "
        "so it discards its copy, rebuilds it, and counts again after a rejoin barrier.",
        scenario=script((0.1, Kind.KILL, ("sn-6",), 12.0), (1.0, Kind.BULK_LOAD, (WRITER,))),
        shows=("storage node evicted", "deleted WAL", "discarding a copy", "copy rebuilt"),
    ),
    "three-page-copies": Story(
        lesson="With three page copies, no node with pages is evicted, however far it lags. So "
        "when the other two lose their disks, the log-only nodes still have the WAL with which "
        "sn-1 brings its pages up to date, and the two copy them from it.",
        scenario=script(
            (0.1, Kind.KILL, ("sn-1",), 14.0),
            (1.0, Kind.BULK_LOAD, (WRITER,)),
            (13.0, Kind.LOSE_DISK, ("sn-3", "sn-5"), 1.0),
            page_copies=3,
        ),
        shows=("loses its disk", "copy rebuilt", "copy rebuilt"),
    ),
    "missed-branch": Story(
        lesson="A backtrack makes a branch while two of the three nodes with pages are down, and "
        "then the third loses its disk. The two make the branch from their own copies of its "
        "parent, and fetch its WAL from the log-only nodes.",
        scenario=script(
            (1.0, Kind.KILL, ("sn-1", "sn-3"), 11.0),
            (4.0, Kind.BACKTRACK, (WRITER,)),
            (11.0, Kind.LOSE_DISK, ("sn-5",), 1.0),
            page_copies=3,
        ),
        shows=("branch created", "loses its disk", "branch created", "copy rebuilt"),
    ),
}
