"""Translates the values of parameter groups into the settings of clusters and instances. Pure."""

from collections.abc import Mapping

from aws_api.engines import no_effect
from boreal.model.instance_settings import is_cluster_level


def for_servers(values: Mapping[str, str]) -> dict[str, str]:
    """The settings that a group's values stand for, without those that no server gets."""
    return {no_effect.setting_name(x): y for x, y in values.items() if no_effect.reaches_server(x)}


def for_instance(values: Mapping[str, str]) -> dict[str, str]:
    """The settings that a DB parameter group gives an instance of a DB cluster.

    A group that release 2.0 stored may have cluster-level parameters, which are left out.
    """
    return {x: y for x, y in for_servers(values).items() if not is_cluster_level(x)}
