"""An abbreviated option that worked in a release keeps its meaning when options and aliases are added."""

import argparse
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.cli import parser
from node.exits import UsageError

SURFACE = Path(__file__).parents[1] / "released" / "surface.txt"
SURFACE_LINES = {"0.3.0": 1625, "0.4.0": 1935, "latest": None}
"""Where each release ends in that file. A later option must not excuse the loss of an earlier abbreviation."""
Command = tuple[str, ...]


def released_options(release: str) -> dict[Command, list[str]]:
    """Return the long options of each released command."""
    options = defaultdict[Command, list[str]](list)
    for line in SURFACE.read_text().splitlines()[: SURFACE_LINES[release]]:
        program, *words = line.split()
        if program == "lucid-node" and words and words[-1].startswith("--"):
            options[tuple(words[:-1])].append(words[-1])
    options["pair", "offer"].remove("--pair")  # only mentioned in that command's help text
    return options


def released_abbreviations(release: str) -> Iterator[tuple[Command, str, str]]:
    """Yield (command, option, prefix) for each prefix that was unambiguous in the command and its parents."""
    released = released_options(release)
    for command, options in released.items():
        levels = [released.get(command[:depth], []) for depth in range(len(command) + 1)]
        for option in options:
            for prefix in (option[:end] for end in range(3, len(option))):
                if prefix not in options and all(sum(o.startswith(prefix) for o in level) <= 1 for level in levels):
                    yield command, option, prefix


def parsers_of(program: argparse.ArgumentParser, command: Command) -> list[argparse.ArgumentParser]:
    """Return the parsers that see a command's arguments, outermost first."""
    parsers = [program]
    for word in command:
        (below,) = (action for action in parsers[-1]._actions if isinstance(action, argparse._SubParsersAction))
        parsers.append(below.choices[word])
    return parsers


@pytest.mark.parametrize("release", SURFACE_LINES)
def test_every_released_abbreviation_means_the_same_option(release: str) -> None:
    program = parser()
    abbreviations = [*released_abbreviations(release)]
    assert len(abbreviations) > 3_000
    broken = []
    for command, option, prefix in abbreviations:
        *above, own = parsers_of(program, command)
        meant = [match[0] for match in own._get_option_tuples(prefix)]
        is_ambiguous_above = any(len(level._get_option_tuples(prefix)) > 1 for level in above)
        if is_ambiguous_above or meant != [own._option_string_actions[option]]:
            broken.append((*command, prefix))
    assert broken == []


@pytest.mark.parametrize(
    ("short", "full"),
    [
        ("backup drill --a", "backup drill --all"),
        ("backup restore /new --no", "backup restore /new --no-chunks"),
        ("backup restore /new --f /b", "backup restore /new --to /b"),
        ("connect --n", "connect --no-browser"),
    ],
)
def test_an_abbreviation_parses_like_the_full_option(short: str, full: str) -> None:
    parse = parser().parse_args
    assert parse(short.split()) == parse(full.split())


@pytest.mark.parametrize("line", ["backup restore --a", "backup --a", "payout setup --max 1", "status --h"])
def test_a_prefix_of_different_options_is_rejected(line: str) -> None:
    with pytest.raises(UsageError, match=r"ambiguous option|unrecognized arguments"):
        parser().parse_args(line.split())
