"""The files of a run: HTML report, JSON result, history, and the application's output."""

from __future__ import annotations

import shutil
from functools import partial
from io import BytesIO
from pathlib import Path

from boreal.local.processes import LocalProcesses
from boreal.security.encrypted_output import decrypt_lines
from lab.report import as_json, render
from lab.results.history import to_lines
from lab.results.redaction import Redactor
from lab.results.result import Result, VerdictStatus

DIRECTORY = Path("lab-results")


def output_path(page: Path) -> Path:
    """The file beside a report that has the application's output."""
    return page.with_suffix(".application.log")


def save(result: Result, page: Path, logs: Path | None) -> dict[str, Path]:
    """Write a run's report, result and history, and copy `logs` unless it passed.

    Returns the paths by label.
    """
    history, document = page.with_suffix(".history.jsonl"), page.with_suffix(".json")
    # The history first: it is the most useful one if rendering fails.
    with history.open("w") as file:
        file.writelines(to_lines(result.operations))
    document.write_text(as_json(result) + "\n")
    page.write_text(render(result))
    kept = {"report": page, "result": document, "history": history}
    if result.application_output is not None:
        kept["output"] = output_path(page)
        kept["output"].write_text(result.application_output, "utf-8")
    if result.holds is not VerdictStatus.PASSED and logs and logs.is_dir():
        kept["logs"] = page.with_suffix(".logs")
        shutil.copytree(
            logs, kept["logs"], copy_function=partial(_copy_log, logs.parent), dirs_exist_ok=True
        )
    return kept


def _copy_log(state_dir: Path, source: str, target: str) -> None:
    """Copy a log without secrets: a server logs the text of each statement that fails."""
    path = Path(source).resolve()  # those of several regions are behind links
    lines = decrypt_lines(path.read_bytes(), LocalProcesses(path.parent.parent).log_key)
    Redactor(state_dir=state_dir).copy(BytesIO(lines), Path(target))
