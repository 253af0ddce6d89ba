"""Goal: bills follow Aurora's arithmetic, and a price file is read exactly or refused.

Method: usage with bills worked out by hand; the bundled file as people edit and save it.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from boreal.cost import prices
from boreal.cost.bill import IO_OPTIMIZED, STANDARD, Bill, Usage, project
from boreal.errors import BadUsage
from boreal_cli.cost import lines
from boreal_cli.table import painted

TEXT = prices.BUNDLED.read_text()
PRICES = prices.parse(TEXT)
HOUR = 3600


def bill_of(**usage):
    return project(
        "app",
        STANDARD,
        Usage(**{"metered_s": HOUR, "instance_s": {}, "volume_bytes": 0} | usage),
        PRICES,
    )


def test_an_hour_is_projected_to_730():
    bill = bill_of(
        instance_s={"db.r6g.large": 2 * HOUR},
        acu_s=4 * HOUR,
        read_ios=300_000,
        write_ios=700_000,
        volume_bytes=100 << 30,
    )
    assert bill.standard.to_json() == {"compute": 730, "storage": 10, "io": 146, "total": 886}
    assert bill.io_optimized.to_json() == {"compute": 949, "storage": 22.5, "io": 0, "total": 971.5}
    assert bill.cheaper == STANDARD


@pytest.mark.parametrize(("factor", "cheaper"), [(0.99, STANDARD), (1.01, IO_OPTIMIZED)])
def test_the_break_even_point_is_30_percent_of_compute_and_125_of_storage(factor, cheaper):
    io = 0.3 * 0.26 * 730 + 1.25 * 100
    usage = {"instance_s": {"db.r6g.large": HOUR}, "volume_bytes": 1000 << 30}
    assert bill_of(**usage, write_ios=factor * io / 0.20 * 1e6 / 730).cheaper == cheaper


def test_a_paused_cluster_pays_only_for_storage():
    assert bill_of(volume_bytes=10 << 30).standard.total == pytest.approx(1)


def test_an_unknown_size_is_not_taken_for_zero():
    bill = Bill(prices=PRICES, clusters=[bill_of(volume_bytes=None, write_ios=1)], unmetered=[])
    assert bill.clusters[0].cheaper is None
    assert bill.omissions == ["Storage is not counted until an instance reports its size: app."]


def test_other_sizes_are_scaled_and_other_families_are_named():
    assert PRICES.standard.of_class("db.r6g.4xlarge") == pytest.approx(8 * 0.26)
    assert PRICES.standard.of_class("db.t4g.large") == pytest.approx(2 * 0.073)
    bill = bill_of(instance_s={"db.x2g.large": HOUR}, write_ios=1)
    assert (bill.unpriced_classes, bill.cheaper) == (["db.x2g.large"], None)
    shown = "\n".join(map(painted, lines(Bill(prices=PRICES, clusters=[bill], unmetered=[]), 100)))
    assert "lacks them: db.x2g.large" in shown
    assert "cheaper" not in shown
    assert shown.count("unknown") == 4  # compute and total, of both storage types
    printed = Bill(prices=PRICES, clusters=[bill], unmetered=[]).to_json()
    for charges in (printed["standard"], printed["clusters"][0]["io_optimized"]):
        assert [key for key, amount in charges.items() if amount is None] == ["compute", "total"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_files_saved_on_windows_are_read(tmp_path, encoding, newline):
    (tmp_path / "prices.toml").write_text(TEXT, encoding=encoding, newline=newline)
    assert prices.load(tmp_path / "prices.toml") == PRICES


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("0.10", "0,10", "line 11"),
        ("0.10", '"0.10"', "standard.gib_month must be a number"),
        ("0.10", "-1", "must be a number"),
        ("0.10", "nan", "must be a number"),
        ("0.10", "true", "must be a number"),
        ("gib_month = 0.10", "gb_month = 0.10", "standard.gb_month' is unknown"),
        ("acu_hour = 0.156", "", "io_optimized.acu_hour is missing"),
        ('"db.r6g.large" = 0.26', "db.r6g.large = 0.26", "takes lines such as"),
        ("2026-08-01", '"August"', "date must be"),
        ('"USD"', r'"\u001b[2J"', "currency must be"),
        ("# Other", "#" * 300_000, "larger than"),
    ],
    ids=lambda value: value[:30],
)
def test_a_mistake_is_refused_with_its_place(tmp_path, monkeypatch, old, new, reason):
    path = tmp_path / "prices.toml"
    path.write_text(TEXT.replace(old, new, 1))
    monkeypatch.setenv(prices.VARIABLE, str(path))
    with pytest.raises(BadUsage, match=reason):
        prices.load()


@given(st.integers(0, len(TEXT)), st.integers(0, 12), st.text(max_size=6))
def test_any_edit_gives_prices_or_a_value_error(at, length, inserted):
    try:
        found = prices.parse(TEXT[:at] + inserted + TEXT[at + length :])
    except ValueError:
        return
    assert found.standard.gib_month >= 0
