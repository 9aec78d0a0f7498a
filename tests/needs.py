"""What a test needs besides Python packages.

tests/needs.txt lists the signs of each need. They are sought in the test, its parameters and its fixtures, and in all
the support code that these refer to. Of the product's code, only the names count.
"""

import inspect
import re
from collections import defaultdict
from functools import cache, partial
from pathlib import Path, PurePath
from types import CodeType, FunctionType, ModuleType

from tests.costs import ROOT

TABLE = Path(__file__).with_suffix(".txt")
OPAQUE = ("tests.browser",)
"""Support modules that can start several programs. The caller names the one that it needs."""
_WORD = re.compile(r"[\w.-]+")
_SEARCHED_LENGTH = 10_000
"""Longer strings and collections are data, not commands."""
_inspected = {}


@cache
def parts_by_sign():
    table, parts = defaultdict(set), []
    for line in TABLE.read_text().splitlines():
        if line.startswith(" "):
            for sign in line.split():
                table[sign].update(parts)
        else:
            parts = line.split()
    return dict(table)


def _is_test_code(module_name):
    return module_name.startswith(("tests.", "test_")) and module_name not in OPAQUE


def _code_contents(code, namespace):
    """Yield the constants of compiled code, and the global objects that it uses."""
    for constant in code.co_consts:
        yield from _code_contents(constant, namespace) if isinstance(constant, CodeType) else [constant]
    for name in namespace.keys() & code.co_names:
        yield (value := namespace[name])
        if isinstance(value, ModuleType):
            yield from (vars(value)[member] for member in vars(value).keys() & code.co_names)


def _contents(value):
    """Return the words of an object, and the objects that it refers to."""
    match value:
        case str() | PurePath():
            return _WORD.findall(str(value)[:_SEARCHED_LENGTH].replace(str(ROOT), "")), ()
        case tuple() | list() | set() | frozenset() | dict() if len(value) < _SEARCHED_LENGTH:
            return (), [*value, *(value.values() if isinstance(value, dict) else ())]
        case ModuleType():
            return [value.__name__], ()
        case partial():
            return (), [value.func, value.args, value.keywords]
        case FunctionType() if hasattr(value, "hypothesis"):
            return (), [value.hypothesis.inner_test]
        case _ if wrapped := inspect.getattr_static(value, "__wrapped__", None):
            return (), [getattr(value, "__wrapped__", wrapped)]
        case FunctionType() | type() if not _is_test_code(module := str(value.__module__)):
            return [value.__name__, module], ()
        case FunctionType():
            used = [*_code_contents(value.__code__, value.__globals__), value.__defaults__, value.__kwdefaults__]
        case type():
            used = [*vars(value).values(), *value.__bases__]
        case _:
            return (), [type(value)]
    return [value.__name__, value.__module__], [entry for entry in used if entry is not value.__doc__]


def signs_in(*values):
    """Return the signs in these objects and in everything that they refer to."""
    signs, seen, pending = set(), set(), list(values)
    while pending:
        if id(value := pending.pop()) in seen:
            continue
        seen.add(id(value))
        if id(value) not in _inspected:
            words, referents = _contents(value)
            referents = [referent for referent in referents if not isinstance(referent, int | float | bytes | None)]
            _inspected[id(value)] = value, parts_by_sign().keys() & words, referents  # the value keeps its ID taken
        _, own_signs, referents = _inspected[id(value)]
        signs |= own_signs
        pending += referents
    return signs


_function_signs = cache(signs_in)


def parts_of(item):
    """Return the parts of `./lucid setup` of which a collected test shows signs."""
    fixtures = [definitions[-1].func for definitions in item._fixtureinfo.name2fixturedefs.values()]
    signs = set().union(*map(_function_signs, [item.cls or item.function, *fixtures]))
    if hasattr(item, "callspec"):
        signs |= signs_in(item.callspec.params)
    signs.update(sign for marker in item.iter_markers("needs") for sign in marker.args)
    return {part for sign in signs for part in parts_by_sign()[sign]}
