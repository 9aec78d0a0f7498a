"""Descriptions of scenarios and their options, which help a user judge how far to trust the results.

For each kind of simulation, they state which code really runs, what is replaced by assumptions and what is omitted.
"""

from collections.abc import Iterator, Mapping
from dataclasses import Field, fields
from typing import Any, Final

from netsim.catalogue import Scenario
from netsim.network_rules import network_of
from netsim.scenario_kinds import KINDS
from node.network_spec.parameters import ALIASES, PARAMETERS

OPTIONS: Final[Mapping[str, str]] = {
    "admitted": "number of newcomers that the voters admit",
    "adoption_era": "era in which a network under rules 1 adopts rules 2 (0: never)",
    "adversaries": "number of adversaries per 1,000 nodes",
    "after_h": "hours until the founder leaves",
    "ahead": "1: the wrong clocks are ahead; 0: they are behind",
    "apart_h": "hours by which each sleeper's night starts later than the previous one's",
    "away": "median percentage of the time that a computer is offline",
    "burst_ms": "duration of the message burst, in ms",
    "challenge_h": "hours between a member's challenges of a storage node (0: a quarter of repair_h)",
    "chunk_mb": "chunk size in MB",
    "chunks": "number of chunks to store",
    "churn_min": "duration of the churn, in minutes",
    "clock_check": "1: nodes compare clocks as the daemon does; 0: they always sign",
    "copies": "copies of each chunk, 3 to 7; a smaller network keeps one on each storage node",
    "crooked": "percentage of nodes that sign conflicting votes and blocks",
    "cut_min": "duration of the partition, in minutes",
    "dead": "percentage of nodes that fail after one epoch",
    "departures": "percentage of storage nodes that leave permanently each month",
    "desktops": "number of sessions shared with a guest during the run",
    "disks": "percentage of disks that fail each year while their node keeps running",
    "dismissed": "number of founders that the voters dismiss",
    "doubled": "frames per 1,000 that are duplicated",
    "down": "percentage of the time that each node is offline",
    "error_s": "error of the wrong clocks, in seconds",
    "flood": "1: honest nodes flood every new message to all peers, as a baseline",
    "founders": "number of nodes at the genesis",
    "guests": "number of nodes that become voters by admission",
    "identities": "number of identities of the operator under test",
    "idle": "number of nodes, the last ones, that stay on and store nothing",
    "join_s": "period over which the nodes start, in seconds",
    "kb_s": "transfer rate per link, in kB/s",
    "latency_ms": "median one-way latency in ms",
    "least": "deliveries per 1,000 that must succeed",
    "liars": "percentage of storage nodes that sign receipts but keep no valid replica",
    "lies_from": "the last founder joins both sides of a partition if there are this many voters or more (0: never)",
    "links": "number of connections per Sybil",
    "look_ups": "number of lookups",
    "loss": "frames per 1,000 that are lost",
    "lost": "percentage of nodes that leave permanently during the run",
    "messages": "number of peer directory entries to write",
    "n": "number of identities that share the work (0: one row each for 1 to 50)",
    "overtaken": "frames per 1,000 that are reordered",
    "owners": "number of accounts that open sessions (0: one row each for 0, 10 and 100)",
    "owners_online": "percentage of owners that stay online and can re-encode replicas",
    "real": "percentage of its claimed work that a colluding node really does",
    "replace_d": "days until a departed storage node is replaced; the new one takes copies from the next era",
    "reports": "1: nodes report their work, so leaders are elected by it; 0: no reports",
    "rot": "replicas per 10,000 that are damaged each year",
    "repair_h": "hours without a passed challenge before a storage node is replaced",
    "rule": PARAMETERS["leader_rule"],
    "rules": "version of the consensus rules, 1 to 4",
    "rules_3_era": "era in which a network under earlier rules adopts rules 3 (0: never)",
    "rules_4_era": "era in which a network under earlier rules adopts rules 4 (0: never)",
    "servers": "number of nodes that stay on, starting with the founder",
    "sessions": "sessions closed per epoch and 100 nodes; two a day of each node earn a reward",
    "shock_share": "probability in per cent that a shock destroys a storage node",
    "shocks": "correlated losses per year, each of which destroys many storage nodes at once",
    "skew": "clock error in seconds",
    "sleep_h": "hours per day for which a sleeper is off",
    "sleepers": "number of nodes that are off every night",
    "sought": "number of lookups for the hidden node or content",
    "spread": "sigma of the log-normal latencies, in thousandths",
    "stay_min": "mean length of a guest's visit, in minutes",
    "stored_gb": "median GB stored per computer",
    "strict": "1: check handovers under rules 2 against the guarantees of rules 3",
    "sybils": "number of Sybils per 100 honest nodes",
    "target_ppm": "acceptable number of lost chunks per million chunk-years",
    "voters": "number of nodes that vote, starting with the founder (0: all); others must wait voter_hours",
    "vrf": "1: proposers use the real verifiable random function; 0: a hash, which is faster",
    "withholders": "percentage of storage nodes that pass challenges but serve corrupt data",
    "wrong": "number of nodes with a wrong clock",
}

MEANS_IN: Final[Mapping[str, Mapping[str, str]]] = {
    "agree-partition": {
        "share": "percentage of nodes that are cut off",
        "times": "number of intervals in which they are cut off",
    },
    "agree-slow": {"share": "percentage of nodes that are slow; the others have 250 ms"},
    "poot-rank17": {"rule": "leader rule: 1 sortition, 2 rank, 3 bands (0: one row for each)"},
    "poot-collude": {
        "share": "percentage of nodes that collude (0: three rows each for 5, 10, 20 and 33)",
        "times": "factor by which they inflate each other's work",
        "colluders": "number of nodes that collude (0: use share)",
        "tactic": "1: deny the others' work; 2: stay silent; 3: also select statements (0: one row each)",
        "sleep_h": "hours per day for which all honest members are off, while the colluders stay on",
        "gone_h": "epoch from which one honest member stays offline (0: never)",
    },
}
"""Options with a scenario-specific meaning. Those specific to a whole kind are in netsim.scenario_kinds."""


def describe_option(scenario: Scenario, option: str) -> str:
    """Return the description of an option in a scenario."""
    own = MEANS_IN.get(scenario.name, {})
    kind = KINDS[scenario.kind].means
    return own.get(option) or kind.get(option) or OPTIONS.get(option) or _describe_parameter(option)


def _describe_parameter(name: str) -> str:
    if name not in ALIASES:
        return PARAMETERS[name]
    parameter, factor = ALIASES[name]
    return f"the parameter {parameter}" + (f", divided by {factor:,}" if factor > 1 else "")


def example(scenario: Scenario) -> str:
    """Return a scenario file with every option at its default, and one commented-out fault of each kind."""
    lines = [
        "# A scenario file for `lucid-netsim run FILE.toml`. The lines after `base` are optional defaults.",
        f'base = "{scenario.name}"',
        f"nodes = {scenario.nodes}",
        f"minutes = {scenario.minutes}",
        "seed = 1",
        "",
        "[options]",
        *(f"{f'{key} = {value}':<20}# {describe_option(scenario, key)}" for key, value in scenario.options.items()),
    ]
    if faults := KINDS[scenario.kind].faults:
        lines += [
            "",
            "# Faults: uncomment a table to use it, and repeat it as needed.",
            '# Times count from the start. Write them as "90s", "4m" or "1h30m", or as a number of milliseconds.',
        ]
        for name, kind in faults.items():
            lines += ["", f"# {(kind.__doc__ or '').splitlines()[0]}", f"# [[faults.{name}]]"]
            lines += [f"# {field.name} = {_sample(field)}" for field in fields(kind)]
    return "\n".join(lines) + "\n"


_SAMPLES: Final[Mapping[str, str]] = {
    "at": '"10m"',
    "until": '"15m"',
    "name": '"west"',
    "hours": '"Mon-Fri 09:00-18:00"',
    "time_zone": '"Europe/Berlin"',
    "torn": '"half"',
    "node": "1",
    "nodes": "[2]",
    "sources": "[0, 1]",
    "targets": "[2]",
    "share": "300",
    "delta_ms": '"-5s"',
    "ppm": "100",
    "keeps_chain": "0",
    "pruned": "0",
    "forged": "0",
}


def _sample(field: Field[Any]) -> str:
    return _SAMPLES.get(field.name, '"1m"')


def describe_scenario(scenario: Scenario) -> dict[str, Any]:
    """Return a scenario and its model as JSON data."""
    model = KINDS[scenario.kind].model
    return {
        "name": scenario.name,
        "shows": scenario.shows,
        "kind": scenario.kind,
        "minutes": scenario.minutes,
        "nodes": scenario.nodes,
        "options": {
            key: {"default": value, "means": describe_option(scenario, key)} for key, value in scenario.options.items()
        },
        "rules": _rules(scenario),
        **{name: list(sentences) for name, sentences in model._asdict().items()},
    }


def _rules(scenario: Scenario) -> dict[str, dict[str, int | str]]:
    """Return the consensus parameters that a scenario accepts as options, if it simulates slots."""
    if not KINDS[scenario.kind].has_slots:
        return {}
    usual = network_of(scenario.options, scenario.nodes).to_json()["parameters"]
    return {
        name: {"default": usual[name], "means": describe_option(scenario, name)}
        for name in PARAMETERS
        if name not in scenario.options and not (name == "leader_rule" and "rule" in scenario.options)
    }


def format_description(description: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines that `lucid-netsim explain` prints."""
    yield f"{description['name']}: {description['shows']}"
    for title, name in (
        ("Real code", "runs"),
        ("Assumptions", "stands_in"),
        ("Not modelled", "leaves_out"),
        ("Invariants", "checks"),
    ):
        yield ""
        yield f"{title}:"
        yield from (f"  - {sentence}" for sentence in description[name])
    yield ""
    yield f"Default size: {description['nodes']} nodes for {description['minutes']:,} virtual minutes. Options:"
    width = max((len(name) for name in description["options"]), default=0)
    for name, option in description["options"].items():
        yield f"  {name:<{width}} = {option['default']:<6} {option['means']}"
    if description["rules"]:
        yield ""
        yield "Set the other consensus parameters with --network FILE or as options:"
    for name, rule in description["rules"].items():
        yield f"  {name:<14} = {rule['default']:<8} {rule['means']}"
