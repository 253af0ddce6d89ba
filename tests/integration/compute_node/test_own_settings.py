"""Goal: a default that an upgrade stored as the cluster's setting does not override an instance's
own `--setting`, while a value that a user chose for the cluster does.

Method: a real compute node under a scripted control plane (`agent_kit`).
"""

import pytest

from boreal.engines import POSTGRES, former_defaults
from tests.support.compute_node.agent_kit import cluster
from tests.support.waiting import until_async

_OWN = {"track_functions": "all", "work_mem": "9MB"}


@pytest.mark.long
async def test_only_a_chosen_value_overrides_the_instances_own():
    async def shown():
        async with await agent.connect() as session:
            asked = "select current_setting('track_functions'), current_setting('work_mem')"
            return await (await session.execute(asked)).fetchone()

    async def is_overridden():
        return await shown() == ("pl", "7MB")

    async with cluster() as made:
        made.control.settings = former_defaults.migrated(POSTGRES, {"work_mem": "7MB"})
        agent = await made.begin("db-1", *(f"--setting={x}={y}" for x, y in _OWN.items()))
        assert await shown() == ("all", "7MB")
        made.control.settings = made.control.settings | {"track_functions": "pl"}
        await until_async(is_overridden, "the chosen value")


def test_only_a_migrated_cluster_has_defaults_among_its_settings():
    own, chosen = {"rds.force_ssl": "1"}, {"rds.force_ssl": "0"}
    migrated = former_defaults.migrated(POSTGRES, {})
    assert former_defaults.displaced(POSTGRES, migrated, own) == {"rds.force_ssl"}
    assert not former_defaults.displaced(POSTGRES, chosen, own)
