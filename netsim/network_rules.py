"""The network that a simulation runs: mainnet's, changed by the scenario, a network file and options, in that order.

    scenario, network file, options ──→ recipe options (slot_ms = 60000, …) ──→ network_of ──→ SimulatedNetwork

The run, its report, `explain`, the `network create` command and a devnet all take their values from `network_of`. Every
setting of a network file is an option, so a replay file or command line needs no network file.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from consensus.blocks.voter_changes import VOTERS_MAX
from consensus.params import MAINNET, RULES_1, RULES_2, RULES_3, RULES_4, Params
from consensus.time_units import DAY_MS
from netsim.catalogue import Scenario, UnknownScenarioError, option_within
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.network_spec.parameters import DEFAULT_RULES, PARAMETERS, canonical, create_command, differences, fitted
from node.overlay.replicas.custody import ReplicateLimits
from node.text.console import format_count

NETWORK_FILE: Final = "lucid-network "
"""The prefix of a network file."""
ERA_OPTIONS: Final = {RULES_2: "adoption_era", RULES_3: "rules_3_era", RULES_4: "rules_4_era"}
"""For each version of the rules, the option with the era in which an older network adopts it."""


@dataclass(frozen=True, slots=True)
class SimulatedNetwork:
    """What a run simulates of a network's specification. None stands for a value that it does not simulate."""

    params: Params
    rules: int | None
    """The version of the rules at the genesis."""
    rules_2_era: int | None
    """The first era under rules 2, or None if the network keeps rules 1."""
    rules_3_era: int | None
    rules_4_era: int | None
    copies: int | None
    lease_days: int | None
    voters: int
    """The number of nodes that vote from the genesis on. They are the first ones."""
    admitted: int
    """The number of other nodes that the scenario admits as voters."""

    @property
    def eras(self) -> dict[str, int | None]:
        """The first era under each version of the rules, as the arguments of a ConsensusConfig."""
        return {"rules_2_era": self.rules_2_era, "rules_3_era": self.rules_3_era, "rules_4_era": self.rules_4_era}

    def to_json(self) -> dict[str, Any]:
        """Return the network as JSON data."""
        values = asdict(self)
        return {"parameters": {name: int(value) for name, value in values.pop("params").items()}, **values}


def network_of(options: Mapping[str, int], nodes: int = 1) -> SimulatedNetwork:
    """Return the network that a run with these options simulates. Raise UnknownScenarioError if they conflict."""
    voters = _count_voters(options, nodes)
    second, third, fourth = _first_eras(options)
    return SimulatedNetwork(
        params_from_options(options),
        options.get("rules"),
        second,
        third,
        fourth,
        options.get("copies"),
        options.get("lease_d"),
        voters,
        min(nodes - voters, options.get("admitted", options.get("guests", 0))),
    )


def _count_voters(options: Mapping[str, int], nodes: int) -> int:
    if "founders" in options:
        return option_within(options, "founders", 1, nodes)
    if "guests" in options:
        return nodes - option_within(options, "guests", 0, nodes - 1)
    return option_within(options, "voters", 0, nodes) if options.get("voters") else nodes


def _first_eras(options: Mapping[str, int]) -> list[int | None]:
    """Return the first era under rules 2, 3 and 4. Each version includes the earlier ones."""
    rules = options.get("rules", RULES_1)
    if rules not in {RULES_1, *ERA_OPTIONS}:
        raise UnknownScenarioError(f"the option rules is {rules}: must be from {RULES_1} to {max(ERA_OPTIONS)}")
    adopted = {version: options[name] for version, name in ERA_OPTIONS.items() if options.get(name)}
    if adopted and (version := min(adopted)) <= rules:
        earlier = "rules 1" if version == RULES_2 else "earlier rules"
        raise UnknownScenarioError(
            f"{ERA_OPTIONS[version]} applies only to a network under {earlier}: add --option rules={version - 1}"
        )
    for older, newer in pairwise(adopted):
        if adopted[newer] < adopted[older]:
            raise UnknownScenarioError(
                f"rules {newer} include rules {older}: {ERA_OPTIONS[newer]} must not be below {ERA_OPTIONS[older]}"
            )
    return [
        0 if rules >= version else min((era for newer, era in adopted.items() if newer >= version), default=None)
        for version in ERA_OPTIONS
    ]


def settings_of(file: Path, scenario: Scenario) -> dict[str, int]:
    """Return a network file as options, including the parameters that only the scenario would change.

    The other parameters with mainnet's value are left out, so that they still follow a slot length that is set later.
    Raise UsageError or UnavailableError.
    """
    options = options_of(file)
    values = network_of(options).to_json()["parameters"]
    options |= {name: values[name] for name, own in canonical(scenario.options).items() if values.get(name, own) != own}
    return options | storage_options_of(file) | version_options_of(file)


def options_of(file: Path) -> dict[str, int]:
    """Return the parameters in which a network file differs from mainnet. Raise UsageError or UnavailableError."""
    return differences(params_of(load(file)[1].genesis), MAINNET)


def version_options_of(file: Path) -> dict[str, int]:
    """Return the options that select a network file's versions of the rules. Raise UsageError or UnavailableError."""
    terms = load(file)[1]
    return {"rules": terms.genesis.rules, **{ERA_OPTIONS[rules]: era for rules, era in terms.adoptions}}


def storage_options_of(file: Path) -> dict[str, int]:
    """Return a network file's copies, and its lease in whole days. Raise UsageError or UnavailableError."""
    terms = load(file)[1]
    length_ms = (terms.storage_terms.lease_epochs or 0) * epoch_ms(options_of(file))
    return {"copies": terms.storage_terms.copies, "lease_d": max(1, length_ms // DAY_MS) if length_ms else 0}


def params_from_options(options: Mapping[str, int]) -> Params:
    """Return mainnet's parameters with the options applied. The result is not validated."""
    settings = {name: value for name, value in options.items() if name in PARAMETERS}
    if options.get("rule"):  # 0 stands for one result row per rule
        settings["leader_rule"] = options["rule"]
    if settings.get("rank_ms") == MAINNET.rank_ms:  # a scenario's default must not keep the ranks from being fitted
        del settings["rank_ms"]
    return fitted(MAINNET, settings)


def network_command(options: Mapping[str, int]) -> str:
    """Return the `network create` command for the parameters, rules and storage terms of a simulation."""
    rules = options.get("rules", DEFAULT_RULES)
    return create_command(params_from_options(options), rules, options.get("copies"), options.get("lease_d"))


def describe_admission(whom: str, rules: int) -> str:
    """Return how to give the vote to more nodes than the founder, who is the only voter of a new network."""
    if rules == RULES_1:
        return f"rules 1 admit nobody: to let {whom} vote, add --founder with the node IDs of all voters, yours first"
    return f"admit {whom} to vote: run `lucid-node network admit ID` with their node IDs"


def describe_voters(spec: Mapping[str, Any] | None) -> list[str]:
    """Return the line that says whom to admit, if a result's `network_spec` has more than one voter."""
    if not spec or spec["rules"] is None or not (others := min(spec["voters"] + spec["admitted"], VOTERS_MAX) - 1):
        return []
    return [describe_admission(format_count(others, "more member"), spec["rules"])]


def describe_network(spec: Mapping[str, Any] | None) -> list[str]:
    """Return the line that summarises a result's `network_spec`, if it has one."""
    if not spec:
        return []
    parts = []
    if spec["rules"] is not None:
        eras = {rules: spec.get(f"rules_{rules}_era") for rules in ERA_OPTIONS}
        parts += [
            format_count(spec["voters"], "voter") + " at first" * bool(spec["admitted"]),
            f"rules {spec['rules']}",
        ]
        parts += [f"rules {rules} from era {era}" for rules, era in eras.items() if era]
    if spec["copies"] is not None:
        parts.append(f"{spec['copies']} copies")
    if (days := spec["lease_days"]) is not None:
        parts.append(f"a lease of {format_count(days, 'day')}" if days else "no lease")
    if spec["parameters"]:
        changed = [f"{name}={value}" for name, value in spec["parameters"].items() if value != getattr(MAINNET, name)]
        parts.append(f"mainnet's parameters except {', '.join(changed)}" if changed else "mainnet's parameters")
    return [f"simulated network: {', '.join(parts)}"]


def epoch_ms(options: Mapping[str, int]) -> int:
    """Return the length of an epoch in milliseconds."""
    spec = params_from_options(options)
    return spec.slot_ms * spec.hour_slots


def limits_of(spec: Params, *, challenge_hours: int, repair_hours: int) -> ReplicateLimits:
    """Return the replication limits that the daemon would use with these consensus parameters."""
    epoch_ms = spec.slot_ms * spec.hour_slots
    return ReplicateLimits(
        epoch_ms=epoch_ms,
        hour_slots=spec.hour_slots,
        era_hours=spec.era_hours,
        overlap_hours=min(24, spec.era_hours),
        challenge_hours=challenge_hours,
        repair_ms=repair_hours * epoch_ms,
        answer_ms=min(ReplicateLimits().answer_ms, epoch_ms // 2),
        jitter_ms=epoch_ms // 3,
    )
