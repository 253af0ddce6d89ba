"""A cluster's version, maintenance window and upgrades, as text."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from boreal.operations.printable import printable
from boreal.system.advice import advice

Json = dict[str, Any]


def notice(found: Json) -> str:
    """One sentence about an upgrade that is pending or under way; empty if there is none."""
    pending, last = found["pending"], found["upgrade"] or {}
    if last.get("step") and last["stage"] != "scheduled":
        return printable(f"upgrade to {last['to']}: {last['step']}")
    if not pending:
        return ""
    if not (found["auto_upgrade"] or last.get("stage") == "scheduled"):
        return advice(f"{pending['version']} is pending; `boreal upgrade` applies it")
    start = datetime.fromtimestamp(pending["window_unix_ms"] / 1000, UTC)
    return f"{pending['version']} will be applied in the window of {start:%a %Y-%m-%d %H:%M} UTC"


def summary(found: Json, *, window: bool = False) -> str:
    """Format a cluster's version and pending upgrade for the terminal.

    With `window`, the maintenance settings and the last failure are included.
    """
    rows = [("version", found["version"] or "unknown"), ("pending", notice(found) or "nothing")]
    if window:
        state = "on" if found["auto_upgrade"] else "off"
        rows.append(("window", f"{found['window']} UTC; automatic upgrades are {state}"))
        last = found["upgrade"]
        if last and last["stage"] == "failed":
            rows.append(("failed", printable(f"{last['to']}: {last['error']}")))
        elif last and last["warning"]:
            rows.append(("warning", printable(last["warning"])))
    return "\n".join(f"  {label:<9}{text}" for label, text in rows)
