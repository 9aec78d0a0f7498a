"""A club's description: groups of nodes with their own hours, disks and lines, the choices to compare, and the targets.

The hours are schedules of netsim.engine.hours.
"""

from argparse import ArgumentTypeError
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from consensus.members.roster import BALLOTS_MAX
from consensus.params import RULES_1
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX
from consensus.time_units import DAY_MINUTES, HOUR_MS, MINUTE_MS
from netsim.catalogue import UnknownScenarioError
from netsim.consensus.checks import LAG_EPOCHS
from netsim.engine.fault_types import Crash
from netsim.engine.hours import ALWAYS, gaps, read_week
from netsim.engine.seeds import derive
from netsim.forecast import description
from netsim.forecast.description import AVAILABILITY_MIN, FieldRange, NetworkDescription
from netsim.network_rules import epoch_ms
from netsim.replicas.population import AWAY_MS, exponential
from node.text.value_parsers import display_name, time_zone

MONTH_DAYS: Final = 365 / 12
NODES_MAX: Final = 100
USUAL_VOTERS: Final = (1, 2, 3, 4, 7)
"""The smallest numbers of voters with each guarantee of docs/reference/voters.md."""
GROUP_NUMBERS: Final = {
    "nodes": FieldRange(1, NODES_MAX, "number of nodes in the group"),
    "availability": FieldRange(
        AVAILABILITY_MIN, 100, "percentage of its hours that a node is online", has_decimals=True
    ),
    "disk_gb": FieldRange(0, 100_000, "disk space that a node offers to the others, in GB"),
    "line_kb_s": FieldRange(1, 1_000_000, "bandwidth per node and direction, in kB/s"),
    "recorded_gb": FieldRange(0, 100_000, "GB that a node records each month", has_decimals=True),
}
GROUP_KEYS: Final = (*GROUP_NUMBERS, "hours", "time_zone", "vote")
CHOICES: Final = {
    # A single voter can admit only this many others at once.
    "voters": FieldRange(1, 1 + BALLOTS_MAX, "a number of voters to compare"),
    "copies": FieldRange(REPLICAS, COPIES_MAX, "a number of copies to compare"),
}
TARGETS: Final = {
    "finality_hours": FieldRange(0, 8_760, "hours in which 95 % of the checkpoints become final", has_decimals=True),
    "unfetchable_hours": FieldRange(0, 8_760, "hours a year in which a recording cannot be fetched", has_decimals=True),
    "lost_ppm": FieldRange(0, 1_000_000, "recordings per million that are lost each year", has_decimals=True),
}
EXAMPLE: Final = """
# To compare numbers of voters and copies for a club, remove `nodes` and `replicas` above and use these lines.
# voters = [1, 2, 3, 4, 7]
# copies = [3, 4, 5, 6, 7]
# finality_hours = 4              # target: 95 % of the checkpoints become final within this time
# unfetchable_hours = 8760        # target: hours a year in which a recording cannot be fetched
# lost_ppm = 10                   # target: recordings per million that are lost each year
# [groups.pis]
# nodes = 2
# [groups.laptops]                # a group can also set its own availability, disk_gb and line_kb_s
# nodes = 10
# hours = "08:00-23:00"           # or "Mon-Fri 09:00-18:00, Sat 20:00-02:00" (default: always)
# time_zone = "Europe/Berlin"     # or "UTC+5:30" (default: UTC)
# recorded_gb = 2                 # per node and month (default: from sessions and session_mb)
# vote = true                     # false: its nodes are never chosen as voters
"""


@dataclass(frozen=True, slots=True)
class NodeGroup:
    """Nodes that are alike, and that are switched off at the same times."""

    name: str
    nodes: int
    availability: float
    disk_gb: int
    line_kb_s: int
    recorded_gb: float
    vote: bool
    time_zone: str
    week: bytes
    """The schedule of one week, without random outages."""

    @property
    def online_share(self) -> float:
        """The share of the time for which a node is online."""
        return self.week.count(1) / len(self.week) * self.availability / 100


@dataclass(frozen=True, slots=True)
class ClubDescription:
    """A network of groups, with the choices to compare and the targets that a choice must meet."""

    network: NetworkDescription
    groups: tuple[NodeGroup, ...]
    voters: tuple[int, ...]
    copies: tuple[int, ...]
    finality_hours: float
    unfetchable_hours: float = 8_760
    lost_ppm: float = 10

    @property
    def members(self) -> list[NodeGroup]:
        """The group of each node."""
        return [group for group in self.groups for _ in range(group.nodes)]

    @property
    def holders(self) -> int:
        """The number of nodes that offer disk space."""
        return sum(group.nodes for group in self.groups if group.disk_gb)

    @property
    def cycle_days(self) -> int:
        """The days after which all groups' hours repeat."""
        return 1 if all(group.week == 7 * group.week[:DAY_MINUTES] for group in self.groups) else 7

    def kept_gb(self, group: NodeGroup) -> float:
        """Return the GB of its own recordings that one node of a group keeps in the network."""
        return group.recorded_gb * self.network.kept_days / MONTH_DAYS

    def schedule(self, node: int, seed: int, days: int) -> bytearray:
        """Return a node's schedule: its group's hours, less its own random outages."""
        group = self.members[node]
        online = bytearray(group.week * -(-days // 7))[: days * DAY_MINUTES]
        if away := 100 - group.availability:
            rng = derive(seed, "outages", node)
            end = 0
            while (start := end + exponential(rng, int(AWAY_MS * group.availability / away)) // MINUTE_MS) < len(
                online
            ):
                end = min(len(online), start + 1 + exponential(rng, AWAY_MS) // MINUTE_MS)
                online[start:end] = bytes(end - start)
        return online


def outages(schedules: Sequence[bytearray]) -> Iterator[Crash]:
    """Yield a fault for each time that a node is offline. A daemon restarts when its computer wakes."""
    for node, online in enumerate(schedules):
        yield from (Crash(node, start, end - start) for start, end in gaps(online))


def read(path: Path) -> NetworkDescription | ClubDescription:
    """Read a description or a network file. Raise UnknownScenarioError listing the mistakes, or OSError."""
    table = description.load(path)
    own = {key: table.pop(key) for key in ("groups", "voters", *TARGETS) if key in table}
    if not own and not isinstance(table.get("replicas"), list):
        return description.parse(table, path, other_keys=("groups", "voters", *TARGETS))
    own |= {"copies": table.pop("replicas")} if "replicas" in table else {}
    network = description.parse(table, path, other_keys=("groups", "voters", *TARGETS))
    wrong: list[str] = []
    groups = _read_groups(own.get("groups", {"all": {"nodes": network.nodes}}), network, wrong)
    choices = {
        key: own[key] if isinstance(own[key], list) and own[key] else [own[key]] for key in CHOICES if key in own
    }
    for key, values in choices.items():
        wrong += [f"{key} has {value!r}: {why}" for value in values if (why := CHOICES[key].complaint(value))]
    wrong += _range_problems(own, TARGETS)
    if wrong := wrong or _contradictions(groups, network, table.get("nodes"), choices.get("voters", ())):
        raise UnknownScenarioError(f"{path}: {'; '.join(wrong)}")
    targets = {key: own[key] for key in TARGETS if key in own}
    targets.setdefault("finality_hours", (LAG_EPOCHS + 1) * epoch_ms(network.rules) / HOUR_MS)
    return _with_choices(ClubDescription(network, groups, (), (), **targets), choices)


def _with_choices(club: ClubDescription, choices: Mapping[str, Sequence[int]]) -> ClubDescription:
    """Complete a club with the sums of its groups, and with the stated choices or else all that it has nodes for."""
    members = club.members
    recorded_mb = 1_000 * sum(group.recorded_gb for group in members)
    sessions = 100 * recorded_mb / club.network.session_mb / (24 * MONTH_DAYS) / len(members)
    voters = [count for count in USUAL_VOTERS if count <= sum(group.vote for group in members)]
    copies = range(REPLICAS, max(REPLICAS, min(COPIES_MAX, club.holders - 1)) + 1)
    return replace(
        club,
        network=replace(club.network, nodes=len(members), sessions=sessions),
        voters=tuple(sorted({*choices.get("voters", voters)})),
        copies=tuple(sorted({*choices.get("copies", copies)})),
    )


def _range_problems(table: Mapping[str, Any], ranges: Mapping[str, FieldRange]) -> list[str]:
    stated = ((key, value) for key, value in table.items() if key in ranges)
    return [f"{key} is {value!r}: {why}" for key, value in stated if (why := ranges[key].complaint(value))]


def _read_groups(tables: object, network: NetworkDescription, wrong: list[str]) -> tuple[NodeGroup, ...]:
    """Return the valid groups, and add the mistakes of the others to `wrong`."""
    if not isinstance(tables, dict) or not tables or not all(isinstance(table, dict) for table in tables.values()):
        wrong.append("groups must be tables with names: start each with a line such as [groups.laptops]")
        return ()
    groups = []
    for name, table in tables.items():
        try:
            groups.append(_read_group(name, table, network))
        except (ArgumentTypeError, ValueError) as error:
            wrong.append(f"group {name!r}: {error}")
    return tuple(groups)


def _read_group(name: str, table: Mapping[str, Any], network: NetworkDescription) -> NodeGroup:
    wrong = _range_problems(table, GROUP_NUMBERS)
    if unknown := [key for key in table if key not in GROUP_KEYS]:
        wrong.append(
            f"{', '.join(unknown)} is unknown in a group: its keys are {', '.join(GROUP_KEYS)}, "
            "and keys of the whole network go above the first group"
        )
    if not isinstance(vote := table.get("vote", True), bool):
        wrong.append(f"vote is {vote!r}: must be true or false, without quotes")
    if wrong:
        raise ValueError("; ".join(wrong))
    zone = time_zone(str(table.get("time_zone", "UTC")))
    return NodeGroup(
        display_name(name),
        table.get("nodes", 1),
        table.get("availability", network.availability),
        table.get("disk_gb", network.disk_gb),
        table.get("line_kb_s", network.line_kb_s),
        table.get("recorded_gb", network.sessions / 100 * network.session_mb * 24 * MONTH_DAYS / 1_000),
        vote,
        zone,
        read_week(table.get("hours", ALWAYS), str(table.get("time_zone", "UTC"))),
    )


def _contradictions(
    groups: Sequence[NodeGroup], network: NetworkDescription, stated_nodes: int | None, voters: Sequence[int]
) -> list[str]:
    """Return the reasons why valid groups and choices make no network."""
    nodes = sum(group.nodes for group in groups)
    may_vote = sum(group.nodes for group in groups if group.vote)
    most = max(voters, default=1)
    rules = (
        (stated_nodes in {None, nodes}, f"nodes is {stated_nodes}, but the groups have {nodes}: remove that line"),
        (2 <= nodes <= NODES_MAX, f"choices are compared for 2 to {NODES_MAX} nodes, not {nodes}: change nodes"),
        (most <= may_vote, f"{may_vote} nodes may vote, but {most} must: set vote = true in a group, or lower voters"),
        (any(group.disk_gb for group in groups), "no group offers disk space: raise disk_gb"),
        (any(group.recorded_gb for group in groups), "no group records anything: raise recorded_gb"),
        (network.version["rules"] != RULES_1, "voters cannot be chosen under rules 1: set rules = 4"),
    )
    return [message for holds, message in rules if not holds]
