"""Find the waits on trio's clock, which stops during a suspension, that can last more than ten minutes."""

import ast
import re
from contextlib import suppress

LONGEST_S = 600
WAIT = re.compile(r"trio\.(?:sleep|sleep_until|(?:move_on|fail)_(?:after|at))\(")
DURATION = re.compile(r"(?m)^(_?[A-Z][A-Z_\d]*_M?S)\b[^=\n]* = (.+)$")
OF_CALENDAR = re.compile(r"epoch_m?s\b|era_m?s\b|expir|\bnow\(\)|wall_ms")


def long_waits(sources):
    """Return the file and function of each. A wait is judged by the longest duration from which it is computed."""
    definitions = {path: dict(DURATION.findall(text)) for path, text in sources.items()}
    imported = {name: value for names in definitions.values() for name, value in names.items()}
    waits = set()
    for path, text in sources.items():
        if WAIT.search(text):
            tree, constants = ast.parse(text), imported | definitions[path]
            for function in ast.walk(tree):
                is_function = isinstance(function, ast.AsyncFunctionDef)
                if is_function and any(_is_long(length, function, constants) for length in _lengths(function)):
                    waits.add(f"{path}:{function.name}")
    return waits


def _lengths(function):
    for node in ast.walk(function):
        is_method = isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)
        if is_method and WAIT.fullmatch(f"{getattr(node.func.value, 'id', '')}.{node.func.attr}("):
            yield from node.args


def _is_long(length, function, constants, followed=frozenset()):
    if (seconds := _value(length, constants)) is not None:
        return seconds > LONGEST_S
    if isinstance(length, ast.Call) and ast.unparse(length.func) == "min":
        return all(_is_long(bound, function, constants, followed) for bound in length.args)
    names = {node.id for node in ast.walk(length) if isinstance(node, ast.Name)} - followed
    for name in names & constants.keys():
        if (_value(ast.Name(name), constants) or 0) > LONGEST_S * (1000 if name.endswith("MS") else 1):
            return True
    return bool(OF_CALENDAR.search(ast.unparse(length))) or any(
        _is_long(node.value, function, constants, followed | names)
        for node in ast.walk(function)
        if isinstance(node, ast.Assign) and getattr(node.targets[0], "id", "") in names
    )


def _value(expression, constants):
    """Evaluate arithmetic on numbers and constants, or return None. Of several numbers, take the largest."""
    with suppress(NameError, TypeError, SyntaxError, KeyError):
        names = {node.id for node in ast.walk(expression) if isinstance(node, ast.Name)}
        values = {name: _value(ast.parse(constants[name], mode="eval").body, constants) for name in names}
        value = eval(ast.unparse(expression), {"__builtins__": {}}, values)
        return max(value) if isinstance(value, tuple) else value
    return None
