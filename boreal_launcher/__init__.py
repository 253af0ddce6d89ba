"""Keeps Boreal's packages apart from a user's packages of the same names, such as `warehouse`.

The wheel installs the services into a private directory, which is not on `sys.path`. This module's
finder decides who gets a name:

    in a user's process     the user's module, and Boreal's only if there is none
    in Boreal's process     Boreal's, whatever is installed or on PYTHONPATH

An entry at the end of `sys.path` would not do for the first: it would still come before a
namespace package, and before setuptools' editable installs. A process is Boreal's if the `boreal`
command or `AS_MODULE` has started it.

`boreal.pth` imports this into every Python process of the environment, so it imports nothing that
Python has not loaded by then. PYTEST_DONT_REWRITE keeps pytest from warning about that import.
"""

import os
import sys
from _thread import get_ident

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType

PRIVATE_PACKAGES = (
    *("aws_api", "boreal_cli", "boreal_console", "compute_node", "control_plane", "data_import"),
    *("db_proxy", "kubernetes_operator", "lab", "storage_node", "warehouse"),
)
AS_MODULE = (sys.executable, "-P", "-m", __name__)
"""The command that runs one of Boreal's modules, whose name and arguments follow. With -P, the
files in the working directory are not imported."""
_ROOT = os.path.dirname(os.path.dirname(__file__))
_PRIVATE_DIRECTORY = os.path.join(_ROOT, "boreal_packages")
"""The directory into which the wheel installs the private packages. A checkout has none: there they
are in `_ROOT`, like `boreal`.
"""


class _Finder:
    """Finds Boreal's top-level packages, as an entry of `sys.meta_path`."""

    def __init__(self, *, is_preferred: bool) -> None:
        self._is_preferred = is_preferred
        self._searches: set[tuple[int, str]] = set()
        """The searches that are now asking the other finders, each as its thread and module
        name.
        """

    def find_spec(
        self,
        fullname: str,
        path: Sequence[str] | None = None,  # noqa: ARG002 (other finders pass these by name)
        target: ModuleType | None = None,  # noqa: ARG002
    ) -> ModuleSpec | None:
        if fullname not in PRIVATE_PACKAGES and fullname != "boreal":
            return None
        if not self._is_preferred and self._leaves_to_others(fullname):
            return None
        from importlib.machinery import PathFinder

        return PathFinder.find_spec(fullname, [_PRIVATE_DIRECTORY, _ROOT])

    def _leaves_to_others(self, name: str) -> bool:
        """Whether other finders should import `name`: the user has it, or this call is recursive.

        Some finders, such as those of coverage and tracing tools, ask all others in their turn.
        """
        search = get_ident(), name
        if search in self._searches:
            return True
        self._searches.add(search)
        try:
            return _user_has(name)
        finally:
            self._searches.remove(search)


def _user_has(name: str) -> bool:
    """Whether another finder has a module of that name."""
    for finder in sys.meta_path:
        if isinstance(finder, _Finder) or not hasattr(finder, "find_spec"):
            continue
        if spec := finder.find_spec(name, None, None):
            # Python takes any directory for a package, also that of `python -m warehouse
            # --data-dir warehouse`. While it looks for the module of -m, that is sys.argv[0].
            return spec.origin is not None or sys.argv[:1] != ["-m"] or _has_code(spec)
    return False


def _has_code(namespace: ModuleSpec) -> bool:
    return any(
        file.endswith(".py")
        for directory in namespace.submodule_search_locations or ()
        for _, _, files in os.walk(directory)
        for file in files
    )


def offer_packages() -> None:
    """Make Boreal's packages importable under the names that nothing else has."""
    if not any(isinstance(finder, _Finder) for finder in sys.meta_path):
        sys.meta_path.insert(0, _Finder(is_preferred=False))


def prefer_packages() -> None:
    """Make Boreal's packages take precedence over others of the same names, in this process."""
    sys.meta_path.insert(0, _Finder(is_preferred=True))
    # A worker of multiprocessing inherits the path, but no finder.
    sys.path.insert(0, _PRIVATE_DIRECTORY if os.path.isdir(_PRIVATE_DIRECTORY) else _ROOT)
