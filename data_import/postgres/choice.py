"""Chooses the method for `--method auto`: physical if that loses and adds nothing, else logical."""

from __future__ import annotations

from collections.abc import Sequence

from boreal.client.control import Place
from boreal.engines.majors import Major
from data_import.postgres.live import LivePostgres
from data_import.postgres.physical.source import PhysicalPostgres
from data_import.source import Checked, Finding, Method, Severity, note


def choose(url: str, place: Place, major: Major, *, allow_untested: bool = False) -> Checked:
    """Check a source and choose its import method. The first finding says which one, and why."""
    physical = PhysicalPostgres(url, place, major, allow_untested=allow_untested)
    findings = physical.check()
    if not physical.database:
        why = note("the method is physical; for the logical one the URL must name a database")
    elif reason := _against(physical, findings):
        logical = LivePostgres(url, place, major)
        why = note(f"the method is logical, not physical: {reason}")
        return Checked(source=logical, method=Method.LOGICAL, findings=[why, *logical.check()])
    else:
        why = note("the method is physical, because the source allows it")
    return Checked(source=physical, method=Method.PHYSICAL, findings=[why, *findings])


def _against(physical: PhysicalPostgres, findings: Sequence[Finding]) -> str:
    for finding in findings:
        if finding.severity is Severity.REFUSED:
            return str(finding)
    if others := physical.other_databases():
        return str(note("that would also copy the other databases", others))
    return ""
