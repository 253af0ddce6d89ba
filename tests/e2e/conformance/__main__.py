"""`make conformance`: counts the cases that get Aurora's answer, against the known differences.

The cases are those that have the mark `conforms` and are not `long`. A known difference is a row of
the engine's table in docs/differences.md. Arguments go to pytest.
"""

import sys
from collections import Counter
from pathlib import Path

import pytest

from boreal_cli.manual import pages

SECTIONS = {"PostgreSQL": "differences#postgresql", "MySQL": "differences#mysql"}


def engine_of(node_id):
    return "MySQL" if "test_mysql_" in node_id else "PostgreSQL"


def known_differences(section):
    rows = [line for line in pages.find(section).markdown.splitlines() if line.startswith("| ")]
    return len(rows) - 1  # the headings


class Count:
    """A pytest plugin. A case that fails, is skipped or never runs counts against its engine."""

    def pytest_collection_finish(self, session):
        self.cases = Counter(engine_of(item.nodeid) for item in session.items)

    def pytest_terminal_summary(self, terminalreporter):
        passed = Counter(engine_of(x.nodeid) for x in terminalreporter.stats.get("passed", ()))
        for engine, section in SECTIONS.items():
            known, cases = known_differences(section), self.cases[engine]
            terminalreporter.line(
                f"{engine}: {passed[engine]} of {cases + known} as on Aurora; "
                f"{known} known differences, {cases - passed[engine]} cases did not pass"
            )
        known = known_differences("differences#the-service")
        terminalreporter.line(f"The service: {known} further known differences")


if __name__ == "__main__":
    selection = [str(Path(__file__).parent), "--quiet", "-m", "conforms and not long"]
    sys.exit(pytest.main([*selection, *sys.argv[1:]], plugins=[Count()]))
