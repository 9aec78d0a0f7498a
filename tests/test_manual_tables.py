"""The numbers and paths in docs/ match the code."""

import ast
import re
import tomllib
from collections import defaultdict
from dataclasses import asdict
from importlib import import_module
from pathlib import Path

import pytest
from eth_utils import to_checksum_address

from consensus.ids import Millis, NodeId
from consensus.params import LeaderRule, Params, settled_epochs
from consensus.rewards.reward import paid_slots
from node.chain.execution.genesis import ADDRESSES
from node.daemon.context import limits_of
from node.libp2p.swarm import COMPRESSION, FRAME_PROTOCOLS, IDENTIFY, PING
from node.network_spec.consensus_rules import law_of
from node.network_spec.network_file import ADMISSION_BITS, TIMINGS, Carrier, Genesis, Mode, NetworkTerms
from node.network_spec.timeline import calendar_of
from node.overlay.machine import Channel

ROOT = Path(__file__).parent.parent
PROTOCOL = "\n".join(
    page.read_text()
    for page in (ROOT / "docs/internals/protocol.md", *sorted(ROOT.glob("docs/internals/protocol/*.md")))
)
ARCHITECTURE = (ROOT / "docs/internals/architecture.md").read_text()
STANDALONE = "pipeline/proofs/lucid_check.py"
"""The independent checker is no part of the architecture."""
RULES = ("consensus", "node/overlay", "node/sessions", "node/network_spec/network_file.py")
"""The modules that define the protocol's constants."""


def table(page: str, head: str) -> list[list[str]]:
    """Return the cells of each row of the table whose header starts with the given text."""
    rows = page[page.index(f"\n| {head} |") + 1 :].partition("\n\n")[0].splitlines()[2:]
    return [[cell.strip() for cell in row.strip("|").split("|")] for row in rows]


def number(text: str) -> int:
    return int(text.replace(",", ""))


def parameters(mode: Mode) -> dict[str, int | str]:
    """Return the parameters that `lucid-node network create` gives a network of this mode."""
    founder = NodeId(bytes(32))
    genesis = Genesis(
        name="club",
        mode=mode,
        author=founder,
        created=Millis(0),
        timing=TIMINGS[mode],
        leader_rule=LeaderRule.SORTITION,
        founders=(founder,),
        admission_bits=ADMISSION_BITS[mode],
        carrier=Carrier.TOR,
    )
    terms = NetworkTerms(genesis, 1, Millis(0), ())
    spec, replicas = law_of(terms), limits_of(calendar_of(terms), 0).replicate
    return asdict(spec.params) | {
        "leader_rule": spec.params.leader_rule.name.lower(),
        "difficulty": spec.difficulty,
        "newcomers_wanted": spec.newcomers_wanted,
        "settled_hours": settled_epochs(spec.params),
        "paid_slots": paid_slots(spec.params.hour_slots),
        "challenge_hours": replicas.challenge_hours,
        "answer_ms": replicas.answer_ms,
        "repair_hours": replicas.repair_ms // replicas.epoch_ms,
        "overlap_hours": replicas.overlap_hours,
        "ranks_max": replicas.ranks_max,
    }


@pytest.mark.parametrize("mode", Mode)
def test_parameter_table_matches_code(mode: Mode) -> None:
    column = {Mode.MAINNET: 2, Mode.SANDBOX: 3, Mode.DEVNET: 4}[mode]
    told = {row[0].strip("`"): row[column].replace(",", "") for row in table(PROTOCOL, "parameter")}
    assert told == {name: str(value) for name, value in parameters(mode).items()}
    assert Params.__dataclass_fields__.keys() <= told.keys()


def constants() -> dict[str, set[object]]:
    """Return the values of each constant that a module in RULES defines."""
    values = defaultdict[str, set[object]](set)
    for source in RULES:
        path = ROOT / source
        for file in [path] if path.is_file() else sorted(path.rglob("*.py")):
            names = [
                item.target.id
                for item in ast.parse(file.read_text()).body
                if isinstance(item, ast.AnnAssign) and isinstance(item.target, ast.Name) and item.target.id.isupper()
            ]
            module = import_module(".".join(file.relative_to(ROOT).with_suffix("").parts)) if names else None
            for name in names:
                value = getattr(module, name)
                if isinstance(value, int):
                    values[name].add(value)
    return values


def test_constants_on_protocol_page_match_code() -> None:
    told = re.findall(r"(\d[\d,]*)[^\d`()]{0,40}\(`([A-Z][A-Z_]+)`\)", PROTOCOL)
    told += [(value, name) for name, value in re.findall(r"\b([A-Z]{2}[A-Z_]+) = (\d[\d,]*)", PROTOCOL)]
    assert {name for _, name in told} >= {*re.findall(r"`([A-Z]{2}[A-Z_]*)`", PROTOCOL)}, "a constant without its value"
    known = constants()
    wrong = [f"{name} is {known[name]}, not {value}" for value, name in told if known[name] != {number(value)}]
    assert not wrong, "\n".join(wrong)


def importers() -> dict[str, set[str]]:
    """Return the modules that import each library. For a library that only tests use, return the test modules."""
    names = defaultdict[str, set[str]](set)
    for top in ("consensus", "pipeline", "node", "netsim", "tests", "tools"):
        for file in (ROOT / top).rglob("*.py"):
            for module in re.findall(r"^ *(?:import|from) (\w+)", file.read_text(), re.M):
                names[module].add(file.relative_to(ROOT).as_posix())
    return {
        module: {one for one in files if not one.startswith(("tests/", "tools/"))} or files
        for module, files in names.items()
    }


def test_library_imports_match_architecture_page() -> None:
    known = {library: files - {STANDALONE} for library, files in importers().items()}
    for package, where, _ in table(ARCHITECTURE, "Library"):
        paths, files = re.findall(r"`([^`]+)`", where), known.get(package.split("`")[1], set())
        assert [path for path in paths if not any(file.startswith(path) for file in files)] == [], package
        assert [file for file in sorted(files) if not file.startswith(tuple(paths))] == [], package


def test_overlay_channels_match_architecture_page() -> None:
    assert [row[0].strip("`") for row in table(ARCHITECTURE, "Channel")] == [*Channel]


def test_groups_of_packages_match_architecture_page() -> None:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    (layers,) = [contract["layers"] for contract in contracts if contract.get("containers") == ["node"]]
    picture = ARCHITECTURE.partition("┌")[2].partition("└")[0]
    groups = [sorted(re.findall(r"\w+", group.partition("\n")[2])) for group in picture.split("├")]
    assert groups == [sorted(layer.split(" : ")) for layer in layers]


def test_each_contract_is_listed_with_its_address() -> None:
    listed = table((ROOT / "docs/internals/formats/chain.md").read_text(), "contract")
    assert listed == [[f"`{name}`", f"`{to_checksum_address(address)}`"] for name, address in ADDRESSES.items()]
    in_solidity = re.findall(r"0x\w{40}", (ROOT / "contracts/src/At.sol").read_text())
    assert [address.strip("`") for _, address in listed] == in_solidity


def test_each_protocol_of_a_connection_is_listed() -> None:
    rows = table((ROOT / "docs/internals/formats/messages.md").read_text(), "protocol")
    listed = {name for row in rows for name in re.findall(r"`(.+?)`", row[0])}
    assert {IDENTIFY, PING, COMPRESSION, *FRAME_PROTOCOLS} <= listed
