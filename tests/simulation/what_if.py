"""Asks Boreal's code what it would answer now, without changing anything.

A loss needs a rare order of events, so it takes many seeds to meet one. These questions fail as
soon as a loss has become possible.
"""

from contextlib import suppress
from dataclasses import replace
from itertools import combinations

from boreal.errors import StaleEpoch, StaleMembership
from boreal.quorum import SIX_WAY, choose_source
from boreal.rpc.edge import error_from_wire
from boreal.rpc.generated import common_pb2, storage_pb2
from storage_node.backpressure import Backpressure
from storage_node.log.append import AppendHandler
from storage_node.log.service import StorageLogService


def recovery_sources(states):
    """The nodes from which a new writer could recover, each with a quorum that leads to it."""
    epoch = max((each.promised for each in states.values()), default=0) + 1
    fenced = {node: replace(state, promised=epoch) for node, state in states.items()}
    return {
        choose_source(SIX_WAY, epoch, {node: fenced[node] for node in quorum}): quorum
        for quorum in combinations(sorted(states), SIX_WAY.write)
    }


def accepts_members(volumes, volume, membership_epoch):
    """Whether a node's append or its fence lets a caller with this member list pass.

    The caller's epoch is the volume's first, for which the node refuses it in any case.
    """
    if volumes.get(volume) is None:  # it does not open at the moment
        return False
    ref = common_pb2.VolumeRef(volume_id=volume, epoch=1, membership_epoch=membership_epoch)
    appends = AppendHandler(volumes, None, Backpressure())
    (response,) = appends.handle([storage_pb2.AppendRequest(volume=ref)]).responses
    service = StorageLogService("", volumes, None, appends, None)
    try:
        with suppress(StaleMembership):
            service.Fence(storage_pb2.FenceRequest(volume=ref), None).send(None)
    except StaleEpoch:
        return True
    return isinstance(error_from_wire(response.error), StaleEpoch)
