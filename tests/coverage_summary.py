"""Prints the coverage of each package, from the JSON reports of coverage.py and gcovr."""

from __future__ import annotations

import json
import sys
from collections import Counter
from pathlib import Path


def main(python_report: Path, c_report: Path) -> None:
    files = [
        (name, "Python", file["summary"]["covered_lines"], file["summary"]["num_statements"])
        for name, file in json.loads(python_report.read_text())["files"].items()
    ]
    files += [
        (file["filename"], "C", file["line_covered"], file["line_total"])
        for file in json.loads(c_report.read_text())["files"]
    ]
    covered, total = Counter(), Counter()
    for name, language, covered_lines, lines in files:
        for package in (name.partition("/")[0], "total"):
            covered[language, package] += covered_lines
            total[language, package] += lines
    print(f"\n{'package':24}{'language':10}{'lines':>8}{'reached':>10}")
    for (language, package), lines in sorted(total.items(), key=lambda it: ("total" in it[0], it)):
        print(f"{package:24}{language:10}{lines:8}{covered[language, package] / lines:10.1%}")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
