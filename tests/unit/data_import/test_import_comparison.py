"""Goal: an import recognizes its source's time zone.

Method: the pure parts, on literal values.
"""

from __future__ import annotations

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from data_import.mysql.literals import zone_expression
from data_import.mysql.time_zone import recognize_zone

TIMES = range(10**6, 1_780_000_000, 608_400)


@pytest.mark.parametrize(
    "name", ["UTC", "Asia/Tokyo", "Asia/Kolkata", "Europe/London", "America/New_York", "Etc/GMT+3"]
)
def test_a_zone_is_recognized_by_its_offsets(name):
    moments = {at: datetime.fromtimestamp(at, ZoneInfo(name)) for at in TIMES}
    offsets_s = {at: int(moment.utcoffset().total_seconds()) for at, moment in moments.items()}
    assert recognize_zone(offsets_s, moments[TIMES[-1]].tzname()) == name


def test_an_unknown_zone_is_not_guessed():
    assert recognize_zone(dict.fromkeys(TIMES, 1234), "JST") is None


@pytest.mark.parametrize(
    ("line", "depends"),
    [
        ("`d` date GENERATED ALWAYS AS (cast(`at` as date)) STORED", True),
        ("`d` datetime(3) GENERATED ALWAYS AS (from_unixtime((`n` / 1000))) STORED", True),
        ("CONSTRAINT `c` CHECK ((hour(`at`) < 3))", True),
        ("CONSTRAINT `c` CHECK ((hour(`at`) < 3)) /*!80016 NOT ENFORCED */", False),
        ("`d` date GENERATED ALWAYS AS (cast(`at` as date)) VIRTUAL", False),
        ("`d` text GENERATED ALWAYS AS (concat(`n`,_utf8mb4'\\'`at`')) STORED", False),
        ("`d` int COMMENT 'it''s CHECK (`at`),'", False),
        ("KEY `k` (`at`)", False),
    ],
)
def test_only_stored_columns_and_checks_choose_a_time_zone(line, depends):
    definition = f"CREATE TABLE `t` (\n  `at` timestamp,\n  {line}\n) ENGINE=InnoDB"
    assert zone_expression(definition, ["at"]).startswith("CASE") == depends
