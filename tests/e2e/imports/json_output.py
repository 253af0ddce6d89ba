"""Reads the result of `boreal import --json`, and compares its fields with the released ones."""

from __future__ import annotations

import json

from tests.released.json_fields import check_fields


def checked_json(form, output):
    """The object in `output`, between the progress and an error. `form` is as "--check (mysql)"."""
    assert "{\n" in output, output
    result, _ = json.JSONDecoder().raw_decode(output, output.index("{\n"))
    check_fields(f"import {form}", result)
    return result
