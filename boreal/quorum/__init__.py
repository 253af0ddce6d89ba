"""The quorum protocol, which decides what is durable and what a new writer keeps of the log.

The package does no I/O: its functions take states and return states. docs/how-it-works.md explains
the protocol with an example.

Definitions
-----------
- The *log* is a volume's WAL, seen as one stream of bytes. An *LSN* is a position in it.
- A *segment* is one storage node's copy of the log. There are six. A segment's *SCL* (segment
  complete LSN) is the position up to which it holds the log without a gap.
- A *write quorum* is any four segments. The *VDL* (volume durable LSN) is the position up to which
  a write quorum holds a writer's log. Only commits at or below the VDL are acknowledged.
- An *epoch* is a number that identifies a writer. Each new writer gets a higher one, and *fences*
  the segments: they promise to refuse all lower epochs from then on.
- A *lineage* lists the epochs that wrote a log, each with the LSN at which it began. A segment
  *adopts* a new writer's lineage by truncating the bytes that are not part of that history.
- A segment's *log epoch* is the newest epoch in its lineage that begins at or below its SCL. If
  epoch 2 begins at LSN 100, a segment with an SCL of 80 still has log epoch 1.
- A segment's *position* is the pair (log epoch, SCL). Positions are compared in that order.

Safety claim
------------
**A record that ends at or below some writer's VDL is in the log of every later writer, unchanged.**
So two writers never acknowledge different records at the same LSN. Only complete records have this
guarantee: the VDL may lie inside a record, and recovery then truncates that record.

Proof
-----
Let the writer of epoch e have acknowledged a record, and assume by induction that every writer
between it and a new writer has kept that record.

1. Two segments with the same log epoch hold the same bytes as far as both reach. Below that epoch's
   start, both hold the log that its writer recovered, since adopting truncated everything else.
   From there on, that one writer supplied the bytes.
2. The record was acknowledged by four segments whose log epoch was e.
3. The new writer fences four segments, of which at least two are among those of step 2. A fenced
   segment refuses epoch e, so these two stored the record before they answered. By the assumption,
   no lineage has truncated it since. So their positions are at least (e, the record's end).
4. The new writer takes the log with the highest position, which is therefore at least that too. If
   its log epoch is e, it holds the record by step 1. If it is later, the log holds all that the
   later writer recovered, which by the assumption includes the record.

This is the election restriction of the Raft consensus algorithm, in which an epoch is called a
term. `make simulate` checks the claim after every step of random histories.

The proof relies on six conditions that a segment cannot check by itself:
- An epoch makes one recovery plan (step 1). A writer that abandons a recovery, or restarts, needs a
  new epoch.
- A writer acknowledges nothing until a write quorum holds the whole recovered log under the
  writer's own lineage (step 2, `RecoveryPlan.carried_out`). Four copies under older log epochs are
  not enough: an absent segment may return with a newer log epoch and fewer bytes, and would win the
  next recovery (figure 8 of the Raft paper).
- A segment deletes old log only below the end of a durable record that it holds, and that every
  member holds which is not *evicted* (`DurabilityTracker.held_everywhere`). So a later writer's log
  reaches back to where it diverges from any other segment, and a lagging member finds what it lacks
  at a peer. Up to two members that lag too far are evicted, and no log is kept for them. Such a
  member's position is still true, so it may answer a fence. If its peers have deleted the log that
  it needs, it discards its copy, which the protocol treats as a lost disk. It does so only while
  enough copies remain from which it can rejoin (`discard`).
- Every segment begins with the epoch that created the volume (`SegmentState.created`), even if it
  is created later. With the current epoch, an empty segment would outrank all others.
- A segment that lost its data, or replaces a member, answers nothing until it has caught up
  (`rejoin`), and no writer counts it meanwhile (`DurabilityTracker.lost`).
- The four segments of a quorum come from one member list. `membership` shows that quorums of
  different lists then intersect as those of one list do.

The claim is about the log. `page_copies` has the rules that keep the pages which the log changes.

Replica volumes
---------------
A restore or a secondary region has a *replica volume*. A replicator fills it with the durable
records and the lineage of a source volume. Those never change, so all its segments hold prefixes of
one byte string, and no recovery is needed between the source's epochs. Its promotion is an ordinary
recovery, under an epoch that the source can never reach (`terms`).
"""

from boreal.quorum.durability import DurabilityTracker
from boreal.quorum.lineage import EpochStart, Lineage
from boreal.quorum.membership import Members, barrier_quorum, departed, epoch_of
from boreal.quorum.recovery import RecoveryPlan, choose_source, plan_recovery
from boreal.quorum.rejoin import RejoinBarrier
from boreal.quorum.rule import SIX_WAY, QuorumRule
from boreal.quorum.segment import Accepted, SegmentState

__all__ = [
    "SIX_WAY",
    "Accepted",
    "DurabilityTracker",
    "EpochStart",
    "Lineage",
    "Members",
    "QuorumRule",
    "RecoveryPlan",
    "RejoinBarrier",
    "SegmentState",
    "barrier_quorum",
    "choose_source",
    "departed",
    "epoch_of",
    "plan_recovery",
]
