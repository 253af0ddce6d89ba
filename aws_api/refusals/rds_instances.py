"""What AWS refuses in the calls for RDS instances, which have no DB cluster."""

from __future__ import annotations

from typing import Any, Final

from aws_api.engines import RDS_ENGINES
from aws_api.rds.resources import STOPPED
from aws_api.refusals.rule import COMBINATION, VALUE, Condition, Request, Rule
from aws_api.refusals.sources import rds_call, report

_CALLS: Final = "rds:(Create|Modify)DBInstance"
_SIZE: Final = "AllocatedStorage"
_TYPE: Final = "StorageType"
_THROUGHPUT: Final = "StorageThroughput"
_TUNABLE_GP3_GIB: Final = 400


def _standalone(condition: Condition) -> Condition:
    return lambda request: request.engine in RDS_ENGINES and condition(request)


def _after(request: Request, name: str, default: Any = 0) -> Any:
    """The value that an option has once the call is carried out."""
    return request.parameters.get(name, request.stored.get(name, default))


def _lacks_iops(request: Request) -> bool:
    return bool({"io1", "io2"} & {*request.values(_TYPE)}) and not _after(request, "Iops")


def _tunes_small_gp3(request: Request) -> bool:
    is_small = _after(request, _TYPE) == "gp3" and _after(request, _SIZE) < _TUNABLE_GP3_GIB
    return is_small and any(request.values("Iops", _THROUGHPUT))


def _low_maximum(request: Request) -> bool:
    size = _after(request, _SIZE)
    # A maximum of 0, or of the size itself, turns storage autoscaling off.
    maxima = (each for each in request.values(f"Max{_SIZE}") if each not in {0, size})
    return any(10 * each < 11 * size for each in maxima)


REFUSALS: Final = (
    Rule(
        what="An RDS instance with the storage type `io1` or `io2`, but no `Iops`",
        calls=_CALLS,
        when=_standalone(_lacks_iops),
        code=COMBINATION,
        message="The storage types io1 and io2 require Iops to be specified.",
        source=report("rds", "iops-required"),
    ),
    Rule(
        what="`Iops` or `StorageThroughput` for less than 400 GiB of `gp3`",
        calls=_CALLS,
        when=_standalone(_tunes_small_gp3),
        code=COMBINATION,
        message="You can't specify IOPS or storage throughput for a storage size less than 400. "
        "Leave both out.",
        source=report("rds", "gp3-iops-storage-threshold"),
    ),
    Rule(
        what="`StorageThroughput` for another storage type than `gp3`",
        calls=_CALLS,
        when=_standalone(lambda x: any(x.values(_THROUGHPUT)) and _after(x, _TYPE, "gp3") != "gp3"),
        code=COMBINATION,
        message="You can specify StorageThroughput only for the storage type gp3.",
        source=report("rds", "storage-throughput-gp3-only"),
    ),
    Rule(
        what="A new RDS instance with the storage type `standard`",
        calls="rds:CreateDBInstance",
        when=_standalone(lambda request: "standard" in request.values(_TYPE)),
        code=COMBINATION,
        message="Magnetic storage is deprecated. Set StorageType to gp2, gp3 or io2.",
        source=report("rds", "magnetic-storage-deprecated"),
    ),
    Rule(
        what="A `MaxAllocatedStorage` that is neither the size nor at least 10% above it",
        calls=_CALLS,
        when=_standalone(_low_maximum),
        code=COMBINATION,
        message="MaxAllocatedStorage must equal AllocatedStorage, or exceed it by 10 percent.",
        source=report("rds", "max-allocated-storage-increment"),
    ),
    Rule(
        what="Reducing `AllocatedStorage`",
        calls="rds:ModifyDBInstance",
        when=_standalone(lambda x: _after(x, _SIZE) < x.stored.get(_SIZE, 0)),
        code=COMBINATION,
        message="Invalid storage size: AllocatedStorage can only be raised.",
        source=rds_call("ModifyDBInstance"),
    ),
    Rule(
        what="A `PromotionTier` for an RDS instance",
        calls=_CALLS,
        when=_standalone(lambda request: request.values("PromotionTier")),
        code=VALUE,
        message="You cannot set the promotion tier for a DB instance that is not part of a DB "
        "cluster. Leave PromotionTier out.",
        source=report("rds", "promotion-tier-cluster-only"),
    ),
    Rule(
        what="A snapshot of a stopped RDS instance",
        calls="rds:CreateDBSnapshot",
        when=_standalone(lambda request: request.instance and request.instance.status == STOPPED),
        code="InvalidDBInstanceStateFault",
        message="Cannot create a snapshot of a stopped DB instance. Start it first.",
        source=rds_call("CreateDBSnapshot"),
    ),
)
