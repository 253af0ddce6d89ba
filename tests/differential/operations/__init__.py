"""The operations. Each takes a `Run`, and leaves it on the cluster that results."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from boreal.engines import POSTGRES
from tests.differential.operations import fleet, history, instances, migrations, replicas, versions


@dataclass(frozen=True)
class Operation:
    name: str
    carry_out: Callable
    copies: bool = False
    """It copies or converts the data."""
    foreign_source: bool = False
    """Its source cannot be a cluster, so it follows no other operation."""
    has_aws: bool = True
    interruptible: bool = True
    only_local: bool = False
    only_postgres: bool = False
    is_possible: Callable = lambda _: True
    """Takes the present cluster."""


_LOCAL_COMMAND = {"only_local": True, "has_aws": False}
_OPERATIONS = (
    Operation("failover", instances.fail_over),
    Operation("readers", instances.replace_readers),
    Operation("pause", instances.pause),
    Operation("minor-upgrade", versions.upgrade_minor, is_possible=versions.has_other_minor),
    Operation("replace-node", fleet.replace_node, **_LOCAL_COMMAND),
    Operation("rotate-key", fleet.rotate_key, **_LOCAL_COMMAND),
    Operation("recover", fleet.recover, interruptible=False, **_LOCAL_COMMAND),
    Operation("down-up", fleet.stop_and_start, interruptible=False, **_LOCAL_COMMAND),
    Operation("sweep", fleet.sweep, **_LOCAL_COMMAND),
    Operation("clone", history.clone, copies=True),
    Operation("snapshot", history.restore_snapshot, copies=True),
    Operation("restore", history.restore_to_time, copies=True),
    Operation("backtrack", history.backtrack, copies=True),
    Operation("archive-restore", history.restore_from_archive, copies=True),
    Operation(
        "major-upgrade",
        versions.upgrade_major,
        copies=True,
        only_postgres=True,
        is_possible=versions.next_major,
    ),
    Operation("blue-green", versions.switch_to_green, copies=True),
    Operation("logical-import", migrations.import_logically, copies=True, **_LOCAL_COMMAND),
    Operation("region-switchover", replicas.switch_region, copies=True, only_local=True),
    Operation("zero-etl", replicas.integrate, copies=True),
    Operation("rds-migration", migrations.migrate_from_rds, copies=True, foreign_source=True),
    Operation(
        "stock-import", migrations.import_stock, copies=True, foreign_source=True, **_LOCAL_COMMAND
    ),
)


def operations_for(engine, against, *, version_3=False):
    return {
        each.name: each
        for each in _OPERATIONS
        if (engine == POSTGRES or not each.only_postgres)
        and (against == "local" or not each.only_local)
        and not (version_3 and each.foreign_source)
    }
