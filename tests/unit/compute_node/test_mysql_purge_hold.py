"""Goal: the writer learns an LSN that no reader's snapshot is older than, and that keeps rising.

Method: examples of what a reader's polls list, and of what readers and regions report.
"""

from boreal.rpc.generated.compute_pb2 import FollowerReport
from compute_node.engines.mysql.replication.publisher import Publisher, _Stream
from compute_node.engines.mysql.replication.purge_hold import OldestSnapshot


def test_a_transaction_counts_from_the_last_poll_that_did_not_list_it():
    oldest, first, second = OldestSnapshot(), (7, "10:00"), (7, "10:01")
    for replayed, transactions, lsn in (
        (100, [], 100),
        (200, [first], 100),
        (300, [first], 100),
        (400, [first, second], 100),
        (500, [second], 300),
        (600, [], 600),
    ):
        oldest.record(replayed, transactions)
        assert oldest.lsn == lsn


def test_the_oldest_snapshot_of_all_regions_counts():
    publisher = Publisher("vol-1", None, 900)
    assert publisher.oldest_snapshot() == 0
    publisher._streams.append(_Stream(FollowerReport(oldest_xmin=500)))
    for reported, lsn in ((300, 300), (700, 500), (0, 500)):
        publisher.record_snapshot("eu-west-1", reported)
        assert publisher.oldest_snapshot() == lsn
