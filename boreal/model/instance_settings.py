"""How an instance's settings, from its DB parameter group, combine with its cluster's. Pure."""

from collections.abc import Iterable, Mapping
from typing import Final

from boreal.errors import BadUsage
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

_OF_THE_CLUSTER: Final = frozenset(
    {
        *("rds.force_ssl", "rds.global_db_rpo", "rds.logical_replication"),
        *("rds.logically_replicate_unlogged_tables", "rds.restrict_password_commands"),
        *("rds.accepted_password_auth_method", "rds.iam_auth_for_replication"),
        *("binlog_format", "gtid_mode", "enforce_gtid_consistency", "binlog_row_metadata"),
        *("aurora_enhanced_binlog", "binlog_backup", "binlog_replication_globaldb"),
        *("lower_case_table_names", "system_time_zone", "require_secure_transport"),
        *("boreal.like_aurora", "boreal.storage_eviction_limit"),
    }
)
"""The settings that describe the volume, or that a failover must not change. On Aurora too, only a
DB cluster parameter group has them.
"""
_OF_THE_WRITER: Final = frozenset(
    {
        *("block_encryption_mode", "default_week_format", "div_precision_increment"),
        *("lc_time_names", "innodb_default_row_format", "innodb_file_per_table"),
        *("innodb_ft_enable_stopword", "innodb_ft_max_token_size", "innodb_ft_min_token_size"),
        *("innodb_ft_server_stopword_table", "innodb_ft_user_stopword_table", "ngram_token_size"),
    }
)
"""The MySQL settings that determine stored values and indexes. A reader builds those from the
binlog, so with values of its own it would have other rows than the writer.
"""


def is_cluster_level(name: str) -> bool:
    """Whether a setting has one value for a whole cluster, so that no instance may override it."""
    return name in _OF_THE_CLUSTER


def check(names: Iterable[str]) -> None:
    """Raise BadUsage if one of these settings cannot be an instance's own."""
    if found := sorted(filter(is_cluster_level, names)):
        raise BadUsage(
            f"{', '.join(found)} can only be set for a whole cluster. Use a DB cluster parameter "
            "group, or `boreal settings`"
        )


def overrides(spec: ClusterSpec, instance: str, writer: str) -> Mapping[str, str]:
    """The settings that override the cluster's on `instance`, while `writer` is the writer."""
    values = {each.name: dict(each.settings.values) for each in spec.instances}
    own, of_writer = values.get(instance, {}), values.get(writer or instance, {})
    return {
        **{name: value for name, value in own.items() if name not in _OF_THE_WRITER},
        **{name: value for name, value in of_writer.items() if name in _OF_THE_WRITER},
    }
