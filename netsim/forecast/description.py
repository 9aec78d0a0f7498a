"""The TOML description of a network for `lucid-netsim what-if`. netsim.forecast.groups adds the keys of a club."""

import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple, get_type_hints

from consensus.params import MAINNET, RULES_4, LeaderRule
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX
from netsim import network_rules
from netsim.blocks import calls_of, chunks_of
from netsim.catalogue import named
from netsim.replicas.durability import AWAY_MAX
from netsim.scenarios import FILE_BYTES_MAX, UnknownScenarioError
from node.exits import UsageError
from node.files.input_files import read_input
from node.network_spec.parameters import DEFAULT_RULES, NAMES, PARAMETERS, differences, fitted, resolve
from node.overlay.replicas.custody import ReplicateLimits
from node.text.value_parsers import decode_text

DEFAULT_COPIES: Final = named("durability").options["copies"]
AVAILABILITY_MIN: Final = 100 - AWAY_MAX
RULES: Final = {rule.name.lower(): rule for rule in LeaderRule}
ALIASES: Final = {
    "copies": "replicas",
    "departures": "departure",
    "replace_d": "replace_days",
    "disks": "disk_failure",
    "rules": "rules_version",
}
"""The options of scenarios that a description accepts for its own keys."""


class FieldRange(NamedTuple):
    """The valid range and the description of a number in the file."""

    low: int
    high: int
    means: str
    has_decimals: bool = False

    def complaint(self, value: Any) -> str:
        """Return why a value is invalid, or an empty string."""
        types, kind = ((int, float), "number") if self.has_decimals else ((int,), "whole number")
        is_valid = type(value) in types and self.low <= value <= self.high
        return "" if is_valid else f"must be a {kind} from {self.low:,} to {self.high:,} ({self.means})"


@dataclass(frozen=True, slots=True)
class NetworkDescription:
    """An operator's description of a network."""

    nodes: Annotated[int, FieldRange(2, 100_000, "number of registered nodes")] = 100
    availability: Annotated[
        float, FieldRange(AVAILABILITY_MIN, 100, "percentage of the time that a node is online", has_decimals=True)
    ] = 95
    departure: Annotated[
        float, FieldRange(0, 90, "percentage of nodes that leave permanently each month", has_decimals=True)
    ] = 20
    replace_days: Annotated[
        float, FieldRange(0, 3_650, "days until a node that left is replaced", has_decimals=True)
    ] = 0
    shocks: Annotated[
        float, FieldRange(0, 365, "events per year that destroy many nodes at once", has_decimals=True)
    ] = 0
    shock_share: Annotated[int, FieldRange(1, 100, "percentage of nodes that such an event destroys")] = 10
    disk_gb: Annotated[int, FieldRange(1, 100_000, "median disk space that a node offers, in GB")] = 100
    bandwidth_kb_s: Annotated[int, FieldRange(1, 1_000_000, "rate of one transfer between two nodes, in kB/s")] = 300
    line_kb_s: Annotated[
        int, FieldRange(1, 1_000_000, "bandwidth per node and direction that Lucid may use for all transfers, in kB/s")
    ] = 500
    latency_ms: Annotated[int, FieldRange(1, 60_000, "median one-way latency between two nodes, in ms")] = 250
    replicas: Annotated[
        int, FieldRange(2, COPIES_MAX, "copies of each chunk; a real network asks for at least three")
    ] = DEFAULT_COPIES
    repair_hours: Annotated[int, FieldRange(2, 720, "hours without a response before a storage node is replaced")] = 24
    challenge_hours: Annotated[
        int, FieldRange(1, 360, "hours between challenges of a storage node, at most half of repair_hours")
    ] = ReplicateLimits().challenge_hours
    disk_failure: Annotated[
        float,
        FieldRange(0, 90, "percentage of disks that fail each year while their node keeps running", has_decimals=True),
    ] = 2
    slot_s: Annotated[int, "slot length in seconds"] = MAINNET.slot_ms // 1_000
    slot_timeout_ms: Annotated[int, PARAMETERS["rank_ms"]] = MAINNET.rank_ms
    sessions: Annotated[float, FieldRange(1, 10_000, "sessions closed per hour and 100 nodes", has_decimals=True)] = 10
    session_mb: Annotated[int, FieldRange(1, 100_000, "mean size of a one-hour session in MB")] = 60
    kept_days: Annotated[int, FieldRange(1, 3_650, "retention period of a session, in days")] = 90
    leader_rule: Annotated[str, "sortition, rank or bands"] = "sortition"
    rules_version: Annotated[
        int, FieldRange(0, RULES_4, f"version of the consensus rules; 0: the network file's, or else {DEFAULT_RULES}")
    ] = 0
    network: Annotated[str, "a network file, relative to this file, that supplies the parameters not set here"] = ""
    parameters: Mapping[str, int] = field(default_factory=dict)
    """All consensus parameters that differ from mainnet's. A file sets them by name, like the other keys."""

    @property
    def rules(self) -> dict[str, int]:
        """The network's consensus parameters as scenario options."""
        own = {"slot_s": self.slot_s, "rank_ms": self.slot_timeout_ms}
        params = fitted(MAINNET, {**self.parameters, **own})
        return {
            **differences(replace(params, leader_rule=MAINNET.leader_rule), MAINNET),
            "rule": RULES[self.leader_rule],
        }

    @property
    def version(self) -> dict[str, int]:
        """The network's version of the rules as scenario options."""
        if self.network and not self.rules_version:
            return network_rules.version_options_of(Path(self.network))
        return {"rules": self.rules_version or DEFAULT_RULES}

    @property
    def newest_rules(self) -> int:
        """The version of the rules once the network has made its upgrades."""
        version = self.version
        return max([version["rules"], *(rules for rules, name in network_rules.ERA_OPTIONS.items() if name in version)])

    @property
    def storage(self) -> dict[str, int]:
        """The network's storage terms as scenario options."""
        stated = network_rules.storage_options_of(Path(self.network)) if self.network else {}
        return stated | {"copies": self.replicas}

    @property
    def copies(self) -> int:
        """The copies of each chunk. A small network has only as many as the owner has other members."""
        return min(self.replicas, self.nodes - 1)

    @property
    def simulated_copies(self) -> int:
        """The copies in the durability simulation, whose replication code always asks for at least three."""
        return max(REPLICAS, self.copies)

    @property
    def holders_least(self) -> int:
        """The fewest storage nodes of the durability simulation. It needs spare ones to measure the repair time."""
        return 2 * self.simulated_copies

    @property
    def is_loss_simulated(self) -> bool:
        """Whether the losses in the durability simulation apply to this network."""
        return self.copies == self.simulated_copies and self.nodes >= self.holders_least

    @property
    def chunk_bytes(self) -> int:
        """The mean size of a chunk."""
        return self.session_mb * 1_000_000 // chunks_of(self.session_mb)

    @property
    def simultaneous(self) -> float:
        """The sessions that are being recorded, which are also those that close in an hour."""
        return self.sessions / 100 * self.nodes

    @property
    def session_calls(self) -> dict[str, float]:
        """The contract calls of one session."""
        return calls_of(chunks_of(self.session_mb), self.slot_s, self.copies, self.simultaneous)

    @property
    def retention_command(self) -> str:
        """The command with which a member keeps sessions as described. By default they are kept for ever."""
        return f"lucid-node store retention {self.kept_days} days"

    @property
    def stored_gb(self) -> float:
        """The GB of replicas that a node stores for others in the steady state."""
        return self.sessions / 100 * self.session_mb * self.copies * 24 * self.kept_days / 1_000


EXAMPLE_HEAD: Final = (
    "# A network description for `lucid-netsim what-if`. Every line is optional and shows the default.\n"
    "# You can also set any consensus parameter that `lucid-netsim explain agree-steady` lists.\n"
)


def _keys() -> dict[str, FieldRange | str]:
    """Return the range or the description of each key that is a field of the description."""
    hints = get_type_hints(NetworkDescription, include_extras=True)
    return {name: hint.__metadata__[0] for name, hint in hints.items() if name != "parameters"}


def example() -> str:
    """Return a description file with every key, its default and its meaning."""
    lines = []
    for name, span in _keys().items():
        value = getattr(NetworkDescription(), name)
        comment = f"{span.means} ({span.low:,} to {span.high:,})" if isinstance(span, FieldRange) else span
        literal = f'"{value}"' if isinstance(value, str) else str(value)
        mark = "# " if name == "slot_timeout_ms" else ""  # unless it is set, it is fitted to the slot
        lines.append(f"{f'{mark}{name} = {literal}':<28}# {comment}\n")
    return EXAMPLE_HEAD + "".join(lines)


def load(path: Path) -> dict[str, Any]:
    """Return the keys of a description or network file, without aliases. Raise UnknownScenarioError or OSError."""
    try:
        text = decode_text(read_input(path, FILE_BYTES_MAX, "network description", may_be_empty=True))
        table = {"network": path.name} if text.startswith(network_rules.NETWORK_FILE) else tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise UnknownScenarioError(f"{path} is not TOML: {error}") from error
    for alias, key in ALIASES.items():
        if alias in table:
            if key in table:
                raise UnknownScenarioError(f"{path}: {alias} is another name for {key}: remove one of them")
            table[key] = table.pop(alias)
    return table


def parse(table: dict[str, Any], path: Path, other_keys: Sequence[str]) -> NetworkDescription:
    """Build a description. Raise UnknownScenarioError listing every mistake, and the caller's keys among the valid."""
    spans = _keys()
    file = table.get("network", "")
    known = dict.fromkeys([*spans, *NAMES, *other_keys])
    wrong = [f"{key} is unknown: the valid keys are {', '.join(known)}" for key in table if key not in known]
    settings = _take_parameters(table, wrong)
    for key, value in table.items():
        span = spans.get(key)
        if isinstance(span, FieldRange) and (complaint := span.complaint(value)):
            wrong.append(f"{key} is {value!r}: {complaint}")
    if not isinstance(file, str):
        wrong.append(f"network is {file!r}: must be the name of a file")
    if wrong:
        raise UnknownScenarioError(f"{path}: {'; '.join(wrong)}")
    values: dict[str, Any] = table | {"network": file and str(path.parent / file)}
    network = NetworkDescription(**values)
    network = _with_parameters(network, settings, path)
    if file and "replicas" not in table:
        network = replace(network, replicas=network_rules.storage_options_of(Path(network.network))["copies"])
    if "challenge_hours" not in table:
        network = replace(network, challenge_hours=min(network.challenge_hours, network.repair_hours // 2))
    if 2 * network.challenge_hours > network.repair_hours:
        raise UnknownScenarioError(
            f"{path}: challenge_hours is {network.challenge_hours}, "
            f"but two challenges must fit into repair_hours ({network.repair_hours})"
        )
    return network


def _take_parameters(table: dict[str, Any], wrong: list[str]) -> dict[str, int]:
    """Remove the consensus parameters from a description and return them. Add their type errors to `wrong`."""
    settings = {key: table.pop(key) for key in [*table] if key in NAMES}
    if isinstance(rule := settings.get("leader_rule"), str) and rule in RULES:
        settings["leader_rule"] = int(RULES[rule])
    for key, value in settings.items():
        if type(value) is not int:
            expected = f"one of {', '.join(RULES)}" if key == "leader_rule" else "a whole number"
            wrong.append(f"{key} is {value!r}: must be {expected}")
    return settings


def _with_parameters(network: NetworkDescription, settings: Mapping[str, int], path: Path) -> NetworkDescription:
    """Return a description with the parameters of its network file, overridden by its own settings."""
    defaults = fitted(MAINNET, network_rules.options_of(Path(network.network))) if network.network else MAINNET
    try:
        params = resolve(settings, defaults)
    except UsageError as error:
        raise UnknownScenarioError(f"{path}: {error}") from error
    return replace(
        network,
        slot_s=params.slot_ms // 1_000,
        slot_timeout_ms=params.rank_ms,
        leader_rule=params.leader_rule.name.lower(),
        parameters=differences(params, MAINNET),
    )
