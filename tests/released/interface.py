"""Boreal's public interface as lines of text, one fact on each, and the lines that releases had.

A later release may add lines, but keeps every stored one. `python -m tests.released.interface` adds
today's lines to the files in interface/; it never removes one. For `--json`, see json_fields.py.
"""

from __future__ import annotations

import ast
import inspect
import re
from importlib import import_module
from pathlib import Path

import click
import yaml

from aws_api.iam.authorization import SERVICES
from boreal import testing

ROOT = Path(__file__).parents[2]
STORED = Path(__file__).with_name("interface")
_FAMILIES = re.compile(r"(gauge|counter|histogram)s?|InfoMetricFamily")


def _modules(pattern, containing):
    """Import the modules, other than tests, whose file names and sources match."""
    for package in sorted(each.parent for each in ROOT.glob("*/__init__.py")):
        for path in sorted(package.rglob(pattern)) if package.name != "tests" else ():
            if containing in path.read_text():
                yield import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))


def commands():
    """The verbs and the manual's `python -m` targets, with their flags and variables."""
    yield from _command("boreal", import_module("boreal_cli.main").main)
    for name in ("control_plane", "lab", "lab.rehearse", "storage_node", "warehouse"):
        module = import_module(f"{name}.__main__")
        yield from _command(f"python -m {name}", module.main)


def _command(name, command):
    yield name
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    for parameter in command.params:
        words = (*parameter.opts, *parameter.secondary_opts)
        if parameter in arguments:
            words = (f"argument {arguments.index(parameter) + 1}",)
        facts = ["flag" if getattr(parameter, "is_flag", False) else parameter.type.name]
        facts += [f"choice {each}" for each in getattr(parameter.type, "choices", ())]
        facts += ["repeated"] * (parameter.multiple or parameter.nargs < 0)
        prefix = command.context_settings.get("auto_envvar_prefix")
        if variable := parameter.envvar or (prefix and f"{prefix}_{parameter.name.upper()}"):
            facts.append(f"${variable}")
        yield from (f"{name} {word}: {fact}" for word in words for fact in facts)
    for verb, subcommand in getattr(command, "commands", {}).items():
        yield from _command(f"{name} {verb}", subcommand)


def metrics():
    """Each metric's type and labels, read from the source: many appear only during a fault."""
    for module in _modules("*metrics.py", "prometheus_client"):
        tree = ast.parse(inspect.getsource(module))
        for node in ast.walk(tree):
            match node:
                case (
                    ast.Call(args=[ast.Constant(str(name)), _, *_])
                    | ast.Tuple(elts=[ast.Constant(str(name)), _, *_])
                ) if name.startswith("boreal_"):
                    call = _family_call(tree, node)
                    yield f"{name}: {call.func.id.removesuffix('s')}"
                    if call.func.id.endswith("s"):
                        labels = _labels(module, tree, call.args[2])
                        yield from (f"{name}: label {label}" for label in labels)


def _labels(module, tree, expression):
    """Evaluate label names, which may be in the closest earlier variable called `labels`."""
    names = dict(vars(module))
    for node in sorted(ast.walk(tree), key=lambda each: getattr(each, "lineno", 0)):
        match node:
            case ast.Assign([ast.Name("labels")], ast.Tuple()) if node.lineno < expression.lineno:
                names["labels"] = ast.literal_eval(node.value)
    return eval(ast.unparse(expression), names)


def _family_call(tree, node):
    """The call that makes a metric: `node`, one in the helper it calls, or one over its table."""
    tables = {
        ast.unparse(each.target if isinstance(each, ast.AnnAssign) else each.targets[0])
        for each in ast.walk(tree)
        if isinstance(each, ast.Assign | ast.AnnAssign) and node in ast.walk(each)
    }
    helper = ast.unparse(node.func) if isinstance(node, ast.Call) else None
    places = [node]
    for place in ast.walk(tree):
        match place:
            case ast.FunctionDef(name=name) if name == helper:
                places.append(place)
            case ast.For(iter=rows) if any(
                each is node or getattr(each, "id", None) in tables for each in ast.walk(rows)
            ):
                places.append(place)
    for call in (each for place in places for each in ast.walk(place)):
        if isinstance(call, ast.Call) and _FAMILIES.fullmatch(ast.unparse(call.func)):
            return call
    raise AssertionError(f"cannot tell the metric's type and labels: {ast.unparse(node)}")


def aws():
    """The operations. test_authorization.py checks that those with a rule are those served."""
    for name, service in SERVICES.items():
        yield from (f"{name}:{operation}" for operation in service.rules)


def make():
    """The Makefile's targets."""
    for targets in re.findall(r"^([a-z][\w -]*):", (ROOT / "Makefile").read_text(), re.MULTILINE):
        yield from targets.split()


def python():
    """The names and parameters of `boreal.testing`."""
    members = {name: getattr(testing, name) for name in testing.__all__}
    members |= {f"Cluster.{n}": each for n, each in vars(testing.Cluster).items() if n[0] != "_"}
    for name, member in members.items():
        yield name
        parameters = inspect.signature(member).parameters.values() if callable(member) else ()
        for position, parameter in enumerate(parameters):
            place = "keyword" if parameter.kind is parameter.KEYWORD_ONLY else position
            if not parameter.name.startswith("_"):
                yield f"{name}({parameter.name}): {place}"


def kubernetes():
    """The fields of the BorealCluster resource."""
    text = (ROOT / "deploy/k8s/base/cluster-resource.yaml").read_text()
    for version in next(yaml.safe_load_all(text))["spec"]["versions"]:
        yield from _schema(version["name"], version["schema"]["openAPIV3Schema"])


def _schema(path, schema):
    yield f"{path}: {schema.get('type', 'any')}"
    yield from (f"{path}: choice {each}" for each in schema.get("enum", ()))
    if "pattern" in schema:  # it may replace a list of choices
        for line in stored("kubernetes"):
            field, _, choice = line.partition(": choice ")
            if field == path and re.search(schema["pattern"], choice):
                yield line
    if "items" in schema:
        yield from _schema(f"{path}[]", schema["items"])
    for name, field in schema.get("properties", {}).items():
        yield from _schema(f"{path}.{name}", field)


PARTS = (commands, metrics, aws, make, python, kubernetes)


def stored(name):
    """The lines that releases have had."""
    return set((STORED / f"{name}.txt").read_text().splitlines())


def store(name, lines):
    """Add to the stored lines."""
    path = STORED / f"{name}.txt"
    path.touch()
    path.write_text("".join(f"{line}\n" for line in sorted({*stored(name), *lines})))


if __name__ == "__main__":
    for part in PARTS:
        store(part.__name__, part())
