"""The file of AWS access keys, which people edit by hand: JSON, {"ACCESSKEYID": "SECRET", ...}."""

from __future__ import annotations

import json
from pathlib import Path

from boreal.errors import BadUsage
from boreal.system import user_text


def read(path: Path) -> dict[str, str]:
    """Return the secrets by access key.

    Raises OSError, and BadUsage with the file and the line. No message quotes the file: it may go
    to a caller who has no key.
    """
    text = user_text.read(path)
    try:
        content = json.loads(text)
    except json.JSONDecodeError as error:
        raise _syntax_error(path, error) from None
    except ValueError, RecursionError:
        raise _invalid(path, "", "a value is too long or nested too deeply") from None
    if not isinstance(content, dict):
        raise _invalid(path, text.removesuffix(text.lstrip()), "this is not a JSON object")
    for key, secret in content.items():
        if not (isinstance(secret, str) and secret):
            start = max(0, text.rfind(json.dumps(key, ensure_ascii=False)))
            raise _invalid(path, text[:start], "the secret is empty or not a string")
    return content


def _syntax_error(path: Path, error: json.JSONDecodeError) -> BadUsage:
    before, rest = error.doc[: error.pos], error.doc[error.pos :]
    if rest.startswith(("//", "/*", "#")):
        return _invalid(path, before, "JSON allows no comments")
    if before.rstrip().endswith(",") and rest.startswith(("}", "]")):
        return _invalid(path, before.rstrip(), "JSON allows no trailing comma")
    return _invalid(path, before, error.msg.removesuffix(" at"))


def _invalid(path: Path, before: str, reason: str) -> BadUsage:
    """Build the error for a mistake in the access key file. `before` is the text up to the mistake,
    which gives its line.
    """
    line = before.count("\n") + 1
    return BadUsage(
        f"the access keys in {path}, line {line}, cannot be read: {reason}. "
        'Write them as {"ACCESSKEYID": "SECRET", ...}'
    )


class AccessKeys:
    """The access keys in a file as it is now: one can be added or removed at any moment."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def secret_of(self, access_key: str) -> str | None:
        """Return the key's secret, or None for an unknown key. Raises BadUsage if the file is
        invalid.
        """
        try:
            return read(self._path).get(access_key)
        except OSError as error:
            message = f"the access keys in {self._path} cannot be read: {error.strerror}"
            raise BadUsage(message) from None
