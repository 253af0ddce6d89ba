"""The colour theme. It is kept in a cookie, because Back would undo a change of the URL."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from nicegui import ui

TITLES: Final = {"auto": "Auto", "light": "Light", "dark": "Dark"}
_IS_DARK: Final = {"light": False, "dark": True}
_COOKIE: Final = "boreal-console-theme"
_KEPT_S: Final = 365 * 86_400


class Theme:
    """The theme of the page that is being built, given the request's cookies."""

    def __init__(self, cookies: Mapping[str, str]) -> None:
        self.name = name if (name := cookies.get(_COOKIE, "")) in TITLES else "auto"
        self._dark_mode = ui.dark_mode(_IS_DARK.get(self.name))

    def choose(self, name: str) -> None:
        """Apply one of the `TITLES` to this page, and to those that the browser opens later."""
        self.name = name
        ui.run_javascript(
            f"document.cookie = '{_COOKIE}={name}; path=/; max-age={_KEPT_S}; samesite=strict'"
        )
        self._dark_mode.value = _IS_DARK.get(name)
