"""Backward compatibility of `./lucid`: its released commands, benchmarks and benchmark options still exist."""

import inspect
import re

import pytest

from tests.bench.__main__ import load_benchmark, make_parser
from tools.tasks import BENCH_NEEDS, ROOT, TASKS

SCRIPT_COMMANDS = "run visit install uninstall setup test help"
RELEASED_TASKS = """
arm64 audit bench chaos contracts crash decade desktop determinism devnet docs drill fuzz image lint lock netsim package
page payday pictures release workday
"""
BENCHMARKS = """
agree backup blocks chain club consensus decade dht disk economy engines evm gossip idle join largebackup largestore
link lookup member netsim office page payday payroll play proofs record seal search session sessions startup store
striping tests tier tor transfer tron verify
"""
BENCH_OPTIONS = {
    "0.4.0": "--help --rounds --large --out --hour --minutes --before --only --rtt --size --mbit --layouts --sessions "
    "--jitter --tor --json --folder",
    "0.5.0": "--help --smallest --rounds --hour --minutes --blocks --only --rtt --size --mbit --bursts --layouts "
    "--sessions --short --jitter --tor --json --folder",
}


def test_every_released_command_is_dispatched():
    dispatch = (ROOT / "lucid").read_text().partition("\ncase ${1:-help} in")[2].replace("\\\n", "")
    patterns = re.findall(r"^    ([a-z][\w |-]*)\)", dispatch, re.MULTILINE)
    dispatched = {name.strip() for pattern in patterns for name in pattern.split("|")}
    assert {*SCRIPT_COMMANDS.split(), *RELEASED_TASKS.split()} - dispatched == set()
    assert {*RELEASED_TASKS.split()} - {*TASKS} == set()


def test_every_released_benchmark_exists():
    assert {*BENCHMARKS.split()} - {*BENCH_NEEDS} == set()


@pytest.mark.parametrize("release", BENCH_OPTIONS)
def test_bench_options_and_their_abbreviations_keep_their_meaning(release):
    parser, options = make_parser(), BENCH_OPTIONS[release].split()
    for option in options[1:]:
        values = {"--size": ["640x480"]}.get(option, [] if parser._option_string_actions[option].nargs == 0 else ["1"])
        for prefix in (option[:length] for length in range(3, len(option))):
            if sum(other.startswith(prefix) for other in options) == 1:
                assert parser.parse_args([prefix, *values]) == parser.parse_args([option, *values])


@pytest.mark.parametrize(("name", "option"), [("netsim", "large"), ("netsim", "out"), ("sessions", "before")])
def test_option_reaches_its_benchmark(name, option):
    assert option in vars(make_parser().parse_args([]))
    assert option in inspect.getfullargspec(load_benchmark(name).main).kwonlyargs
