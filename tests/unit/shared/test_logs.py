"""The log line format, which `boreal logs` and the lab parse."""

import json
from datetime import datetime

from boreal.observability import logs


def test_a_line_has_the_fields_the_traceback_and_no_percent_formatting(capsys):
    log = logs.Log()
    log.debug("below the level")
    try:
        raise LookupError("no such page")
    except LookupError:
        log.error("100% %s", exc_info=True, name="db-1", args={1})  # noqa: G201
    line = json.loads(capsys.readouterr().err)
    assert line.pop("exception").endswith("LookupError: no such page")
    assert datetime.fromisoformat(line.pop("timestamp")).tzinfo is not None
    line.pop("process", None)
    assert line == {"name": "db-1", "args": "{1}", "event": "100% %s", "level": "error"}
