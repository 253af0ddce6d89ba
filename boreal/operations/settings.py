"""Validates and changes the settings of a cluster's engine."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from boreal.client.control import Place, connect, of_control_plane
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.engines import POSTGRES, lookup
from boreal.engines.postgres.binaries import find_binaries
from boreal.engines.postgres.settings import check
from boreal.errors import NotNow
from boreal.local.cluster import ClusterConfig
from boreal.local.fleet import ENGINE
from boreal.operations.engine_choice import engine_of, first_postgres
from boreal.operations.pausing import resumed
from boreal.operations.prepare import former
from boreal.operations.up_options import UpOptions
from boreal.rpc.generated import control_pb2
from boreal.system.files import make_public_directory

_APPLIED_WITHIN_S = 30.0
_POLL_S = 0.2


async def change(
    place: Place, chosen: Mapping[str, str], reset: Sequence[str] = ()
) -> Sequence[control_pb2.ChosenSetting]:
    """Have the control plane set and reset some of a cluster's settings; return all that users have
    chosen.

    A change reaches the instances by heartbeat, so this waits until each serving one confirms it.
    """
    async with resumed(place), connect(place) as remote:
        listed = await of_control_plane(remote.change_settings(chosen, reset), place)
        if not (chosen or reset):
            return listed
        timeout = LoadAwareTimeout(_APPLIED_WITHIN_S)
        while late := (state := await of_control_plane(remote.list_settings(), place)).unapplied:
            if timeout.is_over():
                raise NotNow(
                    f"the settings are stored, but not yet applied by {', '.join(late)}. "
                    f"See `boreal logs {late[0]}`"
                )
            await asyncio.sleep(_POLL_S)
        return state.settings  # an instance may have left out a value that it had accepted


async def change_typed(
    place: Place, items: Sequence[str], reset: Sequence[str]
) -> Sequence[control_pb2.ChosenSetting]:
    """Set a cluster's settings from NAME=VALUE items, read by its engine's rules, and reset
    others.
    """
    if isinstance(place, ClusterConfig):
        engine = place.engine
    else:
        async with connect(place) as remote:
            engine = (await of_control_plane(remote.cluster_status(), place)).engine
    parse = lookup(engine).settings.parse
    names = parse(f"{name}=" for name in reset if name.strip())
    return await change(place, parse(items), list(names))


def validate_settings(options: UpOptions) -> None:
    """Raise BadUsage for invalid settings, before anything is started."""
    before = former(options.data_dir)
    engine = engine_of(options.server.engine, before)
    lookup(engine).settings.admit(options.settings)
    if engine == POSTGRES:
        engine_dir = options.data_dir / ENGINE
        make_public_directory(engine_dir)
        check(find_binaries(engine_dir, first_postgres(options, before)), options.settings)
