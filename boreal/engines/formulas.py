"""RDS's formulas for numeric settings, such as `LEAST({DBInstanceClassMemory/9531392},5000)`."""

from __future__ import annotations

import ast
import math
import operator
import re
from collections.abc import Callable, Mapping
from typing import Final

from boreal.errors import BadUsage

_MAX_CHARACTERS: Final = 256
_START: Final = re.compile(r"\s*(\$?\{|[a-z]+\s*\(|DBInstance)", re.IGNORECASE)
_ALPHABET: Final = re.compile(r"[\w\s{}(),.*/+$-]*", re.ASCII)
_AS_PYTHON: Final = str.maketrans("{}", "()", "$")
_OPERATORS: Final[Mapping[type[ast.operator], Callable[[float, float], float]]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: lambda dividend, divisor: math.trunc(dividend / divisor),  # as RDS divides
}
_Functions = Mapping[str, Callable[[list[float]], float]]
_FUNCTIONS: Final[_Functions] = {
    "greatest": max,
    "least": min,
    "sum": sum,
    # Aurora's defaults take the logarithm of a quotient that is 0 for small classes.
    "log": lambda arguments: -math.inf if arguments == [0] else math.log2(*arguments),
}


def is_formula(value: str) -> bool:
    """Whether the value of a numeric setting is meant as a formula. No number looks like one."""
    return _START.match(value) is not None


def evaluate(formula: str, *, memory_bytes: int, cpus: int, rounds_log: bool = False) -> int:
    """Compute a formula's value for an instance of that size. Raises BadUsage if it is invalid.

    `rounds_log` makes each logarithm a whole number, as AWS's table of Aurora MySQL's
    max_connections implies.
    """
    functions = {**_FUNCTIONS, "log": _rounded_log} if rounds_log else _FUNCTIONS
    variables = {
        "dbinstanceclassmemory": memory_bytes,
        "dbinstancevcpu": cpus,
        "allocatedstorage": 2 * memory_bytes,  # an Aurora instance's local storage
    }
    try:
        return math.trunc(_value(_parse(formula), variables, functions))
    except SyntaxError, ValueError, TypeError, LookupError, ArithmeticError:
        raise BadUsage(
            f"the formula {formula!r} cannot be evaluated. Use up to {_MAX_CHARACTERS} characters "
            "of numbers, + - * /, DBInstanceClassMemory, DBInstanceVCPU, GREATEST, LEAST, SUM and "
            "log, and do not divide by 0"
        ) from None


def _rounded_log(arguments: list[float]) -> float:
    return round(_FUNCTIONS["log"](arguments), 0)


def _parse(formula: str) -> ast.expr:
    if len(formula) > _MAX_CHARACTERS or not _ALPHABET.fullmatch(formula):
        raise ValueError(formula)
    if re.search(r"\d[a-z_]", formula, re.IGNORECASE):  # a unit, or one of Python's notations
        raise ValueError(formula)
    return ast.parse(formula.translate(_AS_PYTHON).strip().lower(), mode="eval").body


def _value(node: ast.expr, variables: Mapping[str, int], functions: _Functions) -> float:
    match node:
        case ast.Constant(value=int() | float() as number):
            return number
        case ast.Name(id=name):
            return variables[name]
        case ast.UnaryOp(op=ast.USub(), operand=operand):
            return -_value(operand, variables, functions)
        case ast.BinOp(left=left, op=sign, right=right):
            operands = (_value(each, variables, functions) for each in (left, right))
            return _OPERATORS[type(sign)](*operands)
        case ast.Call(func=ast.Name(id=name), args=[_, *_] as arguments, keywords=[]):
            return functions[name]([_value(each, variables, functions) for each in arguments])
        case _:
            raise ValueError(ast.dump(node))
