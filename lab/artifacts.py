"""The files of a run: HTML report, JSON result and history."""

from __future__ import annotations

import shutil
from pathlib import Path

from lab.history import to_lines
from lab.report import as_json, render
from lab.result import Result, VerdictStatus


def save(result: Result, page: Path, logs: Path) -> dict[str, Path]:
    """Write the three files, and copy `logs` unless the run passed. Returns the paths by label."""
    history, document = page.with_suffix(".history.jsonl"), page.with_suffix(".json")
    # The history first: it is the most useful one if rendering fails.
    with history.open("w") as file:
        file.writelines(to_lines(result.operations))
    document.write_text(as_json(result) + "\n")
    page.write_text(render(result))
    kept = {"report": page, "result": document, "history": history}
    if result.holds is not VerdictStatus.PASSED and logs.is_dir():
        kept["logs"] = shutil.copytree(logs, page.with_suffix(".logs"), dirs_exist_ok=True)
    return kept
