"""A daemon's status as Prometheus' text exposition: the same figures that `status` shows, each with its help; and the rules that watch them.

Source: Prometheus, "Text-based format" and "Alerting rules"; names end in their unit, written out, and counters in _total. A name that was released stays,
so that no dashboard goes dark: of FORMER ones, each beside its successor, `promtool check metrics` complains.
"""

from collections.abc import Mapping
from importlib.metadata import version
from typing import Any, Final

from node.alerts.rules import GONE_MS, HOUR_MS, MINUTE_MS, RULES, AlertRule
from node.alerts.state import NodeWatch


def _of_chain(facts: Mapping[str, Any], name: str) -> int | None:
    return None if facts.get("chain") is None else facts["chain"][name]


def _offset_s(facts: Mapping[str, Any]) -> float | None:
    offset = _of_chain(facts, "clock_offset_ms")
    return None if offset is None else offset / 1_000


_BEGINS: Final = """\
# Written by `lucid-node alerts rules`: what a node tells its owner by itself, under the same names.
groups:
  - name: lucid
    rules:
"""
FORMER: Final = ("lucid_clock_offset_ms",)
_FIGURES: Final = (
    # name, type, help, how it is found in a status
    ("lucid_peers", "gauge", "Peers that are connected.", lambda facts: len(facts["peers"])),
    ("lucid_mesh_peers", "gauge", "Peers in the gossip mesh of the directory.", lambda facts: facts["mesh"]),
    ("lucid_contacts", "gauge", "Contacts in the DHT's table.", lambda facts: facts["contacts"]),
    ("lucid_directory_nodes", "gauge", "Nodes in the directory.", lambda facts: facts["directory"]),
    ("lucid_holder_nodes", "gauge", "Nodes in the directory that hold replicas.", lambda facts: facts["holders"]),
    (
        "lucid_received_bytes",
        "gauge",
        "Bytes received on the connections that are up.",
        lambda facts: facts["bytes_in"],
    ),
    ("lucid_sent_bytes", "gauge", "Bytes sent on the connections that are up.", lambda facts: facts["bytes_out"]),
    ("lucid_replicas_held", "gauge", "Replicas held for others.", lambda facts: facts["replicas_held"]),
    ("lucid_replicas_held_bytes", "gauge", "Bytes of replicas held for others.", lambda facts: facts["replica_bytes"]),
    ("lucid_replicas_room_bytes", "gauge", "Bytes offered for replicas.", lambda facts: facts["replica_bytes_most"]),
    ("lucid_sessions", "gauge", "Sessions of this node's owner on this disk.", lambda facts: facts["sessions"]),
    ("lucid_sessions_replicated", "gauge", "Of these, replicated.", lambda facts: facts["sessions_replicated"]),
    ("lucid_sessions_missing", "gauge", "Sessions not brought back yet.", lambda facts: facts["sessions_missing"]),
    ("lucid_chunks_owed", "gauge", "Chunks that wait for holders.", lambda facts: facts["chunks_owed"]),
    ("lucid_replicas_owed", "gauge", "Copies that these chunks lack.", lambda facts: facts["replicas_owed"]),
    ("lucid_disk_free_bytes", "gauge", "Free on the disk of the home.", lambda facts: facts["disk_free"]),
    ("lucid_steps_total", "counter", "Steps of the peer machine.", lambda facts: facts["steps"]),
    (
        "lucid_failures_total",
        "counter",
        "Parts and requests that an unforeseen error ended.",
        lambda facts: sum(facts["failures"].values()) if "failures" in facts else None,
    ),
    ("lucid_slot", "gauge", "The present slot.", lambda facts: _of_chain(facts, "slot")),
    ("lucid_head_slot", "gauge", "The slot of the head.", lambda facts: _of_chain(facts, "head_slot")),
    ("lucid_final_hour", "gauge", "The last final HOUR.", lambda facts: _of_chain(facts, "final_hour")),
    ("lucid_clock_offset_seconds", "gauge", "By how much the peers' clocks are ahead.", _offset_s),
    (
        "lucid_clock_offset_ms",
        "gauge",
        "The former name of lucid_clock_offset_seconds.",
        lambda facts: _of_chain(facts, "clock_offset_ms"),
    ),
    ("lucid_voters", "gauge", "Voters of the ERA.", lambda facts: _of_chain(facts, "voters")),
    ("lucid_hour", "gauge", "The network's present HOUR.", lambda facts: facts["hour"]),
    ("lucid_tor_up", "gauge", "Whether tor is up and our onion published.", lambda facts: _tor_up(facts["tor"])),
)


def exposition(facts: Mapping[str, Any], last: NodeWatch | None = None) -> str:
    """The text of a status, and of the last look at the node."""
    node = facts["node"].hex() if isinstance(facts["node"], bytes) else facts["node"]
    labels = f'node="{node}",network="{_escaped(facts["network"])}"'
    label, lines = f"{{{labels}}}", list[str]()
    lines += _series(
        "lucid_build_info", "gauge", "The version that runs.", {f'{{{labels},version="{version("lucid-node")}"}}': 1}
    )
    if last is not None and last.looked:
        at, made = last.looked // 1_000, last.figures.get("backup_made", 0) // 1_000
        lines += _series(
            "lucid_look_timestamp_seconds", "gauge", "When the node was last looked at for what is wrong.", {label: at}
        )
        if made:
            lines += _series(
                "lucid_backup_timestamp_seconds", "gauge", "When the newest backup was made.", {label: made}
            )
        found = {f'{{{labels},code="{code}"}}': int(code in last.found) for rule in RULES for code in rule.codes}
        lines += _series("lucid_finding", "gauge", "Whether this is wrong, as `lucid-node doctor` names it.", found)
    for name, kind, help_text, figure in _FIGURES:
        value = figure(facts)
        if value is not None:
            lines += _series(name, kind, help_text, {label: value})
    return "\n".join(lines) + "\n"


def _series(name: str, kind: str, help_text: str, values: Mapping[str, float]) -> list[str]:
    """One metric, by the labels of each of its series."""
    return [f"# HELP {name} {help_text}", f"# TYPE {name} {kind}", *[f"{name}{of} {one}" for of, one in values.items()]]


def alerting_rules() -> str:
    """The rules by which Prometheus fires the alerts that the node tells by itself, under the same names."""
    off = "max_over_time(lucid_look_timestamp_seconds[1d]) unless lucid_look_timestamp_seconds"
    rules = [("NodeDown", off, HOUR_MS, "warning", "the node is off, or cannot be asked")]
    rules += [(one.alert, _expression(one), one.holds_ms, one.severity, one.says) for one in RULES]
    return _BEGINS + "".join(
        f"""      - alert: {name}
        expr: {expression}
        for: {holds // MINUTE_MS}m
        keep_firing_for: {GONE_MS // MINUTE_MS}m
        labels:
          severity: {severity}
        annotations:
          summary: "{{{{ $labels.node }}}}: {says}"
          description: "`lucid-node doctor` on its machine says more, and how to mend it"
"""
        for name, expression, holds, severity, says in rules
    )


def _expression(rule: AlertRule) -> str:
    codes = "|".join(code.replace(".", "[.]") for code in rule.codes)
    return f'max without (code) (lucid_finding{{code=~"{codes}"}}) > 0'


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")


def _tor_up(tor: Mapping[str, Any] | None) -> int | None:
    return None if tor is None else int(tor["state"] == "up")
