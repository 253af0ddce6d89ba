"""Gives the shipped code a bug, by editing the source of its functions in this process."""

import inspect
from pkgutil import resolve_name
from types import CodeType


class Mutation:
    """A bug, and where to look for it.

    Each edit names a function as MODULE:NAME, a piece of its text, and the replacement. The bug
    breaks `invariant`, or with None it stops progress. The search plays the scripted scenario
    `script` with different seeds, or else random ones.
    """

    def __init__(self, *edits, invariant, script=None):
        self._edits, self.invariant, self.script = edits, invariant, script

    def apply(self):
        """Give this process the bug."""
        sources = {}
        for name, old, new in self._edits:
            function = resolve_name(name)
            function = getattr(function, "fget", getattr(function, "__func__", function))
            own = sources.get(function) or inspect.getsource(function)
            assert own.count(old) == 1, f"{name} has changed; update its mutation"
            sources[function] = own.replace(old, new)
        for function, edited in sources.items():
            module = inspect.getmodule(function)
            source = inspect.getsource(module).replace(inspect.getsource(function), edited)
            code = compile(source, module.__file__, "exec")
            function.__code__ = _find(code, function.__qualname__)


def _find(code, name):
    if code.co_qualname == name:
        return code
    inner = (_find(each, name) for each in code.co_consts if isinstance(each, CodeType))
    return next(filter(None, inner), None)
