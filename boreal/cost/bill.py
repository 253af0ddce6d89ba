"""A month's bill under both storage types, projected from measured usage. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

from boreal.cost.prices import Prices, Rates

MONTH_HOURS: Final = 730
"""The hours in an average month, as AWS counts them."""
STANDARD: Final = "aurora"
IO_OPTIMIZED: Final = "aurora-iopt1"
TITLES: Final = {STANDARD: "Standard", IO_OPTIMIZED: "I/O-Optimized"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """What one cluster used in `metered_s` seconds, which include its pauses."""

    metered_s: float
    read_ios: float = 0
    write_ios: float = 0
    buffer_misses: float = 0
    """The number of buffer cache misses, which is not billed. Aurora would read each page from
    storage; here an instance's files serve most.
    """
    acu_s: float = 0
    instance_s: Mapping[str, float]
    """The running time of provisioned instances, by instance class."""
    volume_bytes: float | None = None
    """The volume's latest size. It is unknown until an instance has run while the AWS API did."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Charges:
    """A month's charges for compute, storage and I/O under one storage type."""

    compute: float
    storage: float
    io: float
    priced: bool = True
    """Whether every instance class had a price. If not, `compute` lacks the hours of the classes
    without one.
    """

    @property
    def total(self) -> float:
        """The sum of the charges for compute, storage and I/O."""
        return self.compute + self.storage + self.io

    def to_json(self) -> dict[str, float | None]:
        """The charges and their total, rounded to hundredths.

        If a price is missing, compute and total are None: a partial sum would pass for the price.
        """
        unknown = () if self.priced else ("compute", "total")
        return {
            key: None if key in unknown else round(getattr(self, key), 2)
            for key in ("compute", "storage", "io", "total")
        }

    def to_text(self) -> dict[str, str]:
        """The charges and their total, formatted for display."""
        return {
            key: "unknown" if amount is None else f"{amount:,.2f}"
            for key, amount in self.to_json().items()
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterBill:
    """One cluster's projected monthly charges, under both storage types."""

    name: str
    storage_type: str
    """The storage type that the cluster has now."""
    usage: Usage
    standard: Charges
    io_optimized: Charges
    unpriced_classes: Sequence[str]
    """The instance classes that the cluster used and the prices lack. Their hours are missing from
    `compute`.
    """

    @property
    def cheaper(self) -> str | None:
        """The cheaper storage type. None if a missing price or size could change the answer."""
        if self.unpriced_classes or self.usage.volume_bytes is None:
            return None
        return IO_OPTIMIZED if self.io_optimized.total < self.standard.total else STANDARD

    def to_json(self) -> dict[str, Any]:
        """The cluster's entry in the output of `boreal cost --json`."""
        return {
            "name": self.name,
            "storage_type": self.storage_type,
            "usage": asdict(self.usage),
            "standard": self.standard.to_json(),
            "io_optimized": self.io_optimized.to_json(),
            "cheaper": self.cheaper,
            "unpriced_classes": list(self.unpriced_classes),
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Bill:
    """The projected monthly charges of all clusters."""

    prices: Prices
    clusters: Sequence[ClusterBill]
    unmetered: Sequence[str]
    """Clusters without measurements in the period."""

    @property
    def standard(self) -> Charges:
        """The total charges if all clusters used Standard storage."""
        return _added(each.standard for each in self.clusters)

    @property
    def io_optimized(self) -> Charges:
        """The total charges if all clusters used I/O-Optimized storage."""
        return _added(each.io_optimized for each in self.clusters)

    @property
    def as_configured(self) -> Charges:
        """The total charges with each cluster's present storage type."""
        return _added(
            each.standard if each.storage_type == STANDARD else each.io_optimized
            for each in self.clusters
        )

    @property
    def omissions(self) -> list[str]:
        """Sentences that say what the bill leaves out for lack of a price, a size or
        measurements.
        """
        unpriced = sorted({name for each in self.clusters for name in each.unpriced_classes})
        unsized = [each.name for each in self.clusters if each.usage.volume_bytes is None]
        found = {
            "Not counted, because the price file (BOREAL_PRICES) lacks them": unpriced,
            "Storage is not counted until an instance reports its size": unsized,
            "No measurements in this period": self.unmetered,
        }
        return [f"{what}: {', '.join(names)}." for what, names in found.items() if names]

    def to_json(self) -> dict[str, Any]:
        """The output of `boreal cost --json`, which the command's `--help` describes."""
        prices = self.prices
        return {
            "prices": {
                "date": prices.date.isoformat(),
                "region": prices.region,
                "currency": prices.currency,
            },
            "month_hours": MONTH_HOURS,
            "clusters": [each.to_json() for each in self.clusters],
            "unmetered": list(self.unmetered),
            "standard": self.standard.to_json(),
            "io_optimized": self.io_optimized.to_json(),
        }


def project(name: str, storage_type: str, usage: Usage, prices: Prices) -> ClusterBill:
    """Extrapolate a cluster's metered usage to a month's bill. `usage.metered_s` must be above
    0.
    """
    both = (prices.standard, prices.io_optimized)
    unpriced = [x for x in sorted(usage.instance_s) if any(r.of_class(x) is None for r in both)]
    return ClusterBill(
        name=name,
        storage_type=storage_type,
        usage=usage,
        standard=_charges(usage, prices.standard),
        io_optimized=_charges(usage, prices.io_optimized),
        unpriced_classes=unpriced,
    )


def _charges(usage: Usage, rates: Rates) -> Charges:
    months = usage.metered_s / 3600 / MONTH_HOURS
    provisioned = sum(s * (rates.of_class(name) or 0) for name, s in usage.instance_s.items())
    return Charges(
        compute=(usage.acu_s * rates.acu_hour + provisioned) / 3600 / months,
        storage=(usage.volume_bytes or 0) / 2**30 * rates.gib_month,
        io=(usage.read_ios + usage.write_ios) / 1e6 * rates.million_ios / months,
        priced=all(rates.of_class(name) is not None for name in usage.instance_s),
    )


def _added(charges: Iterable[Charges]) -> Charges:
    parts = list(charges)
    return Charges(
        compute=sum(each.compute for each in parts),
        storage=sum(each.storage for each in parts),
        io=sum(each.io for each in parts),
        priced=all(each.priced for each in parts),
    )
