"""Loads the behaviours in a designer's own Python file, which only `run --behaviour` can name."""

import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from difflib import get_close_matches
from pathlib import Path
from types import ModuleType
from typing import Final, TypeVar

from netsim.catalogue import UnknownScenarioError

MODULE: Final = "lucid_behaviour"
Base = TypeVar("Base")


@contextmanager
def blaming(file: str) -> Iterator[None]:
    """Turn a failure of the designer's code into a usage error that names its line."""
    try:
        yield
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # an exit in the file must not pass for a finished run
        lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == file]
        location = f"{file}, line {lines[-1]}" if lines else file
        raise UnknownScenarioError(f"{location}: {type(error).__name__}: {error}") from error


def read_behaviours(file: str) -> bytes:
    """Return the source of a designer's Python file. Raise UnknownScenarioError or OSError."""
    if not Path(file).is_file():
        raise UnknownScenarioError(f"{file} is not a file: pass a Python file to --behaviour")
    return Path(file).read_bytes()


def load_behaviours(file: str, source: bytes | None, base: type[Base]) -> list[type[Base]]:
    """Run a Python file and return the public subclasses of `base` that it defines. Raise UnknownScenarioError."""
    source = read_behaviours(file) if source is None else source
    module = sys.modules[MODULE] = ModuleType(MODULE)  # a dataclass looks its module up
    module.__file__ = file
    names = vars(module)
    with blaming(file):
        exec(compile(source, file, "exec"), names)  # noqa: S102 (the purpose of --behaviour)
    classes = [value for name, value in names.items() if isinstance(value, type) and not name.startswith("_")]
    behaviours = [value for value in classes if issubclass(value, base) and value.__module__ == MODULE]
    if not behaviours:
        raise UnknownScenarioError(
            f"{file} defines no behaviour for this scenario: add a subclass of {base.__module__}.{base.__name__}"
        )
    for behaviour in behaviours:
        _check_spelling(file, behaviour, base)
    return behaviours


def _check_spelling(file: str, behaviour: type, base: type) -> None:
    """Refuse a public name that resembles a decision which the class leaves honest, since it would be ignored."""
    inherited = [name for name in vars(base) if getattr(behaviour, name) is getattr(base, name)]
    for name in vars(behaviour):
        if name.startswith("_") or hasattr(base, name):
            continue
        if similar := get_close_matches(name, inherited, cutoff=0.8):
            raise UnknownScenarioError(
                f"{file}: {behaviour.__name__}.{name} overrides nothing: "
                f"rename it to {similar[0]}, or to _{name} if it is a helper"
            )
