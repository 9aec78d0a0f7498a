"""Backward compatibility: every released command, option, module and Python name exists in all later releases.

`surface.txt`, `modules.txt` and `names.txt` cover the releases whose data is stored in this directory. Later releases
append to them and never remove a line.
"""

import argparse
import importlib
import importlib.util
import inspect
import subprocess
import sys
from collections.abc import Iterator
from enum import EnumType
from pathlib import Path
from typing import NewType

import pytest

from consensus.moved_modules import MOVED
from netsim.__main__ import HANDLERS
from netsim.arguments import parser as netsim_parser
from node.cli import parser as node_parser

HERE = Path(__file__).parent
NAMES = (HERE / "names.txt").read_text().splitlines()
EMPTY = inspect.Parameter.empty


def command_surface(command: str, parser: argparse.ArgumentParser) -> Iterator[str]:
    """Yield a command, its options and all its subcommands, as written in the help."""
    yield command
    for action in parser._actions:
        yield from (f"{command} {option}" for option in action.option_strings)
        if isinstance(action, argparse._SubParsersAction):
            for name, below in action.choices.items():
                yield from command_surface(f"{command} {name}", below)


def test_every_released_command_and_option_exists() -> None:
    now = {*command_surface("lucid-node", node_parser()), *command_surface("lucid-netsim", netsim_parser(HANDLERS))}
    released = (HERE / "surface.txt").read_text().splitlines()
    assert len(released) > 1000
    now.add("lucid-node pair offer --pair")  # the list was read from help texts, and this one mentions `init --pair`
    assert [line for line in released if line not in now] == []


def test_every_released_module_is_importable() -> None:
    released = (HERE / "modules.txt").read_text().split()
    assert len(released) > 800
    assert [name for name in released if importlib.util.find_spec(name) is None] == []


def test_old_module_name_is_alias_of_new_module() -> None:
    assert len(MOVED) > 100
    for old, new in MOVED.items():
        module = importlib.import_module(new)
        assert importlib.import_module(old) is module, old
        assert module.__name__ == new
        assert module.__spec__ is not None
        assert module.__spec__.name == new


def test_program_runs_under_its_old_module_name() -> None:
    command = [sys.executable, "-m", "pipeline.testcard", "--help"]
    assert "--display" in subprocess.run(command, check=True, capture_output=True, text=True).stdout


def incompatibility(line: str) -> str:
    """Return why a name cannot be called with its released parameters; empty if it can."""
    module, name, *then = line.split()
    thing = getattr(importlib.import_module(module), name, None)
    if thing is None:
        return "gone"
    # The standard library defines these two signatures, and reports them differently in each Python version.
    if (isinstance(thing, NewType) and not then) or (isinstance(thing, EnumType) and then[:2] == ["value", "names="]):
        return ""
    try:
        found = inspect.signature(thing).parameters
    except (TypeError, ValueError):  # a constant, or a class with a built-in constructor
        return "has no parameters any more" if then else ""
    kept = [one.strip("*=") for one in then]
    if gone := [one for one in then if not one.startswith("*") and one.rstrip("=") not in found]:
        return f"lost {gone}"
    if [one for one in found if one in kept] != [one for one in kept if one in found]:
        return "takes its parameters in another order"
    needed = {
        one for one, of in found.items() if of.default is EMPTY and of.kind not in {of.VAR_POSITIONAL, of.VAR_KEYWORD}
    }
    required = needed - {one for one in then if not one.endswith("=")}
    return f"requires {sorted(required)}" if required else ""


def test_every_released_name_accepts_its_released_parameters() -> None:
    assert len(NAMES) > 250
    assert {line: why for line in NAMES if (why := incompatibility(line))} == {}


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("consensus.encoding nothing", "gone"),
        ("consensus.encoding encode value more=", "lost"),
        ("consensus.encoding encode", "requires"),
        ("consensus.encoding encode value=", "requires"),
        ("consensus.records unpack data kind", "another order"),
    ],
)
def test_each_kind_of_incompatibility_is_detected(line: str, why: str) -> None:
    assert why in incompatibility(line)
