"""Gives the new cluster the source's time zones, on which DDL, events and expressions depend.

MySQL shows only an abbreviation of its system time zone, so the zone is recognized by its offsets.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

from boreal.client.catalog import is_serving
from boreal.client.control import Place, connect, of_control_plane
from boreal.engines.mysql import system_time_zone
from boreal.errors import BadUsage
from boreal.mysql_inspection.session import Session
from boreal.operations.printable import printable
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from data_import.source import Finding, Job, left_behind, note

_HOUR_S, _WEEK_S, _YEAR_S = 3600, 7 * 24 * 3600, 365 * 24 * 3600
_OFFSETS = """SELECT s, timestampdiff(SECOND, from_unixtime(s),
        convert_tz(from_unixtime(s), '+00:00', 'SYSTEM'))
    FROM json_table(%s, '$[*]' COLUMNS (s BIGINT PATH '$')) samples"""


def recognize_zone(offsets_s: Mapping[int, int], abbreviation: str) -> str | None:
    """Find the time zone that has the given UTC offsets at the given Unix times.

    Returns None if no zone has the offsets of the last year.

    Versions of the time zone database disagree about the past, so there the best match counts.
    """
    if not any(offsets_s.values()):
        return system_time_zone.DEFAULT
    times = sorted(offsets_s)
    recent = [at for at in times if at > times[-1] - _YEAR_S]

    def agrees(zone: ZoneInfo, at: int) -> bool:
        return datetime.fromtimestamp(at, zone).utcoffset() == timedelta(seconds=offsets_s[at])

    def score(zone: ZoneInfo) -> tuple[int, bool]:
        abbreviations = {datetime.fromtimestamp(at, zone).tzname() for at in recent}
        return sum(agrees(zone, at) for at in times), abbreviation in abbreviations

    zones = map(ZoneInfo, system_time_zone.distinct_zones())
    candidates = [zone for zone in zones if all(agrees(zone, at) for at in recent)]
    return max(candidates, key=score).key if candidates else None


def check_time_zones(source: Session) -> Iterator[Finding]:
    """Yield a finding for each time zone setting that the new cluster gets, or cannot get."""
    for name, zone in _settings(source).items():
        if zone:
            yield note(f"the new cluster gets the source's setting {name}={zone}")
        else:
            yield left_behind("the source's system time zone, which this machine's tzdata lacks")


def adopt_time_zones(source: Session, place: Place, job: Job) -> None:
    """Give the new cluster the source's time zones, and restart it if its system zone changes."""
    for name, zone in _settings(source).items():
        try:
            if zone:
                asyncio.run(of_control_plane(_change_setting(place, job.name, name, zone), place))
        except BadUsage as error:
            job.reporter.notice(printable(f"left behind: {error.message}"))


def _settings(source: Session) -> dict[str, str | None]:
    """The source's time zone settings that differ from the defaults; None for an unknown zone."""
    ((now, abbreviation, of_sessions),) = source.rows(
        "SELECT unix_timestamp(), @@system_time_zone, @@global.time_zone"
    )
    system = recognize_zone(_sample_offsets(source, now), abbreviation)
    settings = {} if of_sessions == "SYSTEM" else {"time_zone": of_sessions}
    if system != system_time_zone.DEFAULT:
        settings[system_time_zone.SETTING] = system
    return settings


def _sample_offsets(source: Session, now: int) -> dict[int, int]:
    """The system zone's offset in each week since 1970, and in each hour if it changed then."""
    weeks = range(_WEEK_S, now, _WEEK_S)
    offsets_s: dict[int, int] = dict(source.rows(_OFFSETS, (json.dumps(list(weeks)),)))
    changes = [(start, end) for start, end in pairwise(weeks) if offsets_s[start] != offsets_s[end]]
    hours = [at for start, end in changes for at in range(start, end, _HOUR_S)]
    return offsets_s | dict(source.rows(_OFFSETS, (json.dumps(hours),)))


async def _change_setting(place: Place, cluster: str, name: str, zone: str) -> None:
    def restart(spec: ClusterSpec) -> None:
        for instance in spec.instances:
            instance.restarts += 1

    async with connect(place) as control:
        await control.of(cluster).change_settings({name: zone}, ())
        if name == system_time_zone.SETTING:
            spec = (await control.catalog.update(cluster, restart)).spec
            await control.catalog.wait(
                spec,
                lambda entry: all(is_serving(entry, each.name) for each in spec.instances),
                f"the restart of {cluster}",
                needed=[each.name for each in spec.instances],
            )
