"""The quorum protocol: lineage, segments, durability (VDL), recovery, lease, membership.

A volume's log is one byte stream, stored on six segments. A byte range is *durable* once four of
them hold it. Each writer has its own volume epoch. This package alone decides what a writer may do
to the log that its predecessors left. It does no I/O.

Safety claim, which the simulator checks over every interleaving it reaches: **a record whose end
was once at or below a VDL is in every later writer's log, unchanged. So two writers never both get
four acks for different records at the same LSN.** (An incomplete record carries no promise: the VDL
may pass over its bytes, and recovery truncates them.)

Proof. A segment's *position* is the pair (log epoch, SCL), where the log epoch is the last epoch of
its lineage that begins at or below its SCL. Segments with the same log epoch hold the same bytes as
far as both reach. An acknowledged range was held by four segments whose log epoch was the writer's.
Recovery fences four segments, at least two of which are among those four, and none of them accepts
an older epoch afterwards. It then takes the log with the highest position. By induction over the
epochs in between, that log holds the range. (This is Raft's election restriction: the lineage entry
acts as the new leader's first entry, so the SCL alone must never decide.)

The proof needs six conditions that a segment cannot check by itself:
- An epoch makes one recovery plan. A writer that abandons a recovery, or restarts, needs a new
  epoch.
- A writer counts nothing until its whole log up to T is on a write quorum under its own lineage
  (`RecoveryPlan.carried_out`). Four copies under older log epochs are not durable: an absent
  segment may return with a newer log epoch and fewer bytes (Raft, figure 8).
- Log is dropped only below a durable record's end that all members hold but the evicted, of which
  there are at most two (`DurabilityTracker.held_everywhere`), and only by a segment that has
  it. So a later writer's log reaches back to where it diverges from any other segment, and a
  lagging segment finds what it lacks at a peer. An evicted one may not. Its position is still true,
  so it may answer a fence; it gets ahead only by discarding its copy (`may_discard`), which is a
  lost disk.
- Every segment begins with the epoch that created the volume (`SegmentState.created`), even if it
  is created later: with the current epoch, an empty segment would outrank all others.
- A segment that lost its data, or replaces a member, answers nothing until it has caught up
  (`rejoin`), and no writer counts it meanwhile (`DurabilityTracker.lost`).
- The four segments of a quorum are members of one list. `membership` shows that quorums of
  different lists then intersect as those of one list do.

A *replica volume* is filled by a replicator instead of a writer, with the durable records and the
lineage of a source. Those never change, so all its segments hold prefixes of one byte string and no
recovery is needed between the source's epochs. Its promotion is an ordinary recovery, under an
epoch that the source can never reach (`terms`).
"""

from boreal.quorum.durability import DurabilityTracker
from boreal.quorum.lineage import EpochStart, Lineage
from boreal.quorum.membership import Members, barrier_quorum, departed, epoch_of
from boreal.quorum.recovery import RecoveryPlan, choose_source, plan_recovery
from boreal.quorum.rejoin import RejoinBarrier, may_discard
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
    "may_discard",
    "plan_recovery",
]
