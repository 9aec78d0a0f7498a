"""What a scenario models and what it does not: for whoever has to decide how far to believe its numbers.

kind of world ──→ what runs for real, what stands in for something, what is left out          option ──→ its meaning and unit
"""

from collections.abc import Iterator, Mapping
from dataclasses import Field, asdict, fields
from typing import Any, Final

from netsim.catalogue import Scenario
from netsim.network_rules import RULES, law_of
from netsim.scenario_kinds import KINDS

OPTIONS: Final[Mapping[str, str]] = {
    "adversaries": "adversaries in 1,000 nodes",
    "away": "per cent of the time for which a machine is away, in the median",
    "burst_ms": "milliseconds in which all messages are written",
    "challenge_h": "hours between two challenges of a replica; 0: what keeps the promise at least cost",
    "chunk_mb": "MB of a chunk",
    "chunks": "chunks that are placed",
    "churn_min": "minutes for which nodes come and go",
    "crooked": "per cent of the nodes that sign two votes and two blocks",
    "cut_min": "minutes for which the halves hear nothing of each other",
    "dead": "per cent of the nodes that die after an HOUR",
    "departures": "per cent of the holders that leave for good in a month",
    "desktops": "sessions that are shared with a guest over the run",
    "disks": "per cent of the disks that fail within a year while their node lives on",
    "doubled": "of 1,000 frames those that come twice",
    "down": "per cent of the time for which each node is away",
    "flood": "1: honest nodes flood, as a baseline: everything new to everybody they are connected with",
    "identities": "identities of the operator who is watched",
    "join_s": "seconds over which the nodes start",
    "kb_s": "kB a second and link for transfers",
    "latency_ms": "milliseconds one way, in the median",
    "least": "of 1,000 deliveries those that have to come",
    "liars": "per cent of the holders that sign and have no true copy",
    "links": "connections that each Sybil makes",
    "look_ups": "look-ups that are made",
    "loss": "of 1,000 frames those that are lost",
    "lost": "per cent of the nodes that leave for good over the run",
    "messages": "directory entries that are written",
    "n": "identities into which the work is split; 0: 1 to 50, a row each",
    "overtaken": "of 1,000 frames those that others overtake",
    "owners": "accounts under which sessions are opened; 0: none, 10 and 100, a row each",
    "owners_online": "per cent of the owners that stay, and can encode anew",
    "real": "per cent of what it claims that a colluding node really does",
    "rot": "of 10,000 copies those that are damaged within a year",
    "repair_h": "hours without a passed challenge after which a holder is replaced",
    "rank_ms": "slotTimeout: milliseconds after which the next rank may publish",
    "rule": "the leader rule: 1 sortition, 2 rank, 3 bands",
    "sessions": "sessions that close in an HOUR, for every 100 nodes",
    "skew": "seconds by which clocks are fast or slow",
    "sought": "look-ups of the one who is hidden",
    "spread": "sigma of the log-normal latencies, in thousandths",
    "stay_min": "minutes for which a guest stays, in the mean",
    "stored_gb": "GB that a machine stores, in the median",
    "sybils": "Sybils for every 100 honest nodes",
    "target_ppm": "lost chunks in a million chunk-years that are allowed",
    "withholders": "per cent of the holders that answer challenges truly and serve corrupt bytes",
}

MEANS_IN: Final[Mapping[str, Mapping[str, str]]] = {
    "agree-churn": {"latency_ms": "milliseconds one way, in the median; 0: 250, as in the other agreements"},
    "agree-partition": {"share": "per cent of the nodes that are cut off", "times": "pieces of the cut"},
    "agree-slow": {"share": "per cent of the nodes that are slow; below 100 the others have 250 ms"},
    "poot-rank17": {"rule": "the leader rule: 1 sortition, 2 rank, 3 bands; 0: each of them, a row each"},
    "poot-collude": {
        "share": "per cent of the nodes that collude; 0: 5, 10, 20 and 33, three rows each",
        "times": "how many times the truth they witness for each other",
    },
}
"""Options that mean something of their own in a scenario; those of a whole kind stand in netsim.scenario_kinds."""


def means(scenario: Scenario, option: str) -> str:
    """What an option means in a scenario."""
    own, kind = MEANS_IN.get(scenario.name, {}), KINDS[scenario.kind].means
    return own.get(option) or kind.get(option) or OPTIONS.get(option) or RULES[option]


def example(scenario: Scenario) -> str:
    """A file of one's own on top of a scenario: every option with its default and meaning, and one fault of each kind as a comment."""
    lines = [
        "# A scenario of your own, for `lucid-netsim run FILE.toml`. Each line may be left out: this is what then stands for it.",
        f'base = "{scenario.name}"',
        "nodes = 100",
        f"minutes = {scenario.minutes}",
        "seed = 1",
        "",
        "[options]",
        *(f"{f'{key} = {value}':<20}# {means(scenario, key)}" for key, value in scenario.options.items()),
    ]
    if faults := KINDS[scenario.kind].faults:
        lines += [
            "",
            "# Faults, as many of each kind as you like, once the # is gone; times in milliseconds from the beginning.",
        ]
        for name, kind in faults.items():
            lines += ["", f"# {(kind.__doc__ or '').splitlines()[0]}", f"# [[faults.{name}]]"]
            lines += [f"# {field.name} = {_sample(field)}" for field in fields(kind)]
    return "\n".join(lines) + "\n"


_SAMPLES: Final[Mapping[str, str]] = {
    "at": "600000",
    "until": "900000",
    "name": '"west"',
    "torn": '"half"',
    "node": "3",
    "nodes": "[4, 5]",
    "sources": "[0, 1]",
    "targets": "[2, 3]",
    "share": "300",
    "delta_ms": "-5000",
    "ppm": "100",
}


def _sample(field: Field[Any]) -> str:
    return _SAMPLES.get(field.name, "60000")


def explained(scenario: Scenario) -> dict[str, Any]:
    """A scenario with its model, as JSON has it."""
    model = KINDS[scenario.kind].model
    return {
        "name": scenario.name,
        "shows": scenario.shows,
        "kind": scenario.kind,
        "minutes": scenario.minutes,
        "options": {key: {"default": value, "means": means(scenario, key)} for key, value in scenario.options.items()},
        "rules": _rules(scenario),
        **{name: list(sentences) for name, sentences in model._asdict().items()},
    }


def _rules(scenario: Scenario) -> dict[str, dict[str, int | str]]:
    """The rules of its network that are options, too, where it has slots."""
    if not KINDS[scenario.kind].has_slots:
        return {}
    usual = asdict(law_of({}))
    return {
        name: {"default": int(usual[name]), "means": means(scenario, name)}
        for name in RULES
        if name not in scenario.options and not (name == "leader_rule" and "rule" in scenario.options)
    }


def say(told: Mapping[str, Any]) -> Iterator[str]:
    """The same for people, line by line."""
    yield f"{told['name']}: {told['shows']}"
    for title, name in (
        ("What runs for real", "runs"),
        ("What is assumed in the place of something", "stands_in"),
        ("What is left out", "leaves_out"),
        ("What breaks a run", "checks"),
    ):
        yield ""
        yield f"{title}:"
        yield from (f"  - {sentence}" for sentence in told[name])
    yield ""
    yield f"{told['minutes']:,} virtual minutes unless --minutes says otherwise. Options:"
    width = max((len(name) for name in told["options"]), default=0)
    for name, one in told["options"].items():
        yield f"  {name:<{width}} = {one['default']:<6} {one['means']}"
    if told["rules"]:
        yield ""
        yield "The rules of its network are mainnet's, or those of a file (--network), or options as well:"
    for name, one in told["rules"].items():
        yield f"  {name:<14} = {one['default']:<8} {one['means']}"
