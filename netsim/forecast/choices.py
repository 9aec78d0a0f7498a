"""Judges each number of voters and of copies against a club's targets, and recommends the best, as JSON data."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from statistics import fmean
from sys import float_info
from typing import Any, Final

from consensus.blocks.finality import quorum_size
from consensus.blocks.voter_changes import RESILIENT_VOTERS
from consensus.members.roster import BALLOTS_MAX
from consensus.time_units import DAY_S, HOUR_MS, HOUR_S
from netsim.blocks import gas_of
from netsim.forecast.club_runs import choose_voters, count_quorum
from netsim.forecast.description import NetworkDescription
from netsim.forecast.estimates import call_traffic_gb, chain_gb, daemon_limits, lost_by_formula
from netsim.forecast.groups import MONTH_DAYS, TARGETS, ClubDescription, NodeGroup
from netsim.forecast.parts import unreal_settings
from netsim.network_rules import epoch_ms, network_command
from netsim.replicas.loss import ACCURACY, yearly_rate
from node.network_spec.credit_limit import is_unexpected_donation
from node.overlay.expected_traffic import challenge_bytes, monthly_bytes

Runs = Sequence[Mapping[str, Any]]
YEAR_HOURS: Final = 365 * 24
STALLED_EPOCHS: Final = 6
STALL_ALERT_HOURS: Final = 2
"""When a daemon raises ChainStalled. The simulator cannot import its health checks, so a test compares them."""
TOLERATED: Final = 0.05
"""The share of the copies that may be missing in a run, where one chunk stands for many and fills a disk in steps."""


def compare(club: ClubDescription, finality: Runs, storage: Runs) -> dict[str, Any]:
    """Return the whole comparison. Both sequences have, for each seed, the results of `simulate_choices`."""
    voters = [_judge_voters(club, count, [runs[str(count)] for runs in finality]) for count in club.voters]
    copies = [_judge_copies(club, count, [runs[str(count)] for runs in storage]) for count in club.copies]
    best_voters = min(voters, key=_rank_voters)
    best_copies = min(copies, key=lambda row: _rank_copies(club, row))
    chosen = _network_with(club, best_copies["copies"])
    broken = [run["broken"] for runs in finality for run in runs.values() if run["broken"]]
    return {
        "network": asdict(club.network),
        "groups": [
            {key: value for key, value in asdict(group).items() if key != "week"}
            | {"hours_a_week": group.week.count(1) / 60}
            for group in club.groups
        ],
        "targets": {key: getattr(club, key) for key in TARGETS},
        "seeds": [*range(1, len(finality) + 1)],
        "ok": not broken,
        "broken": broken,
        "voters": voters,
        "copies": copies,
        "assumed": unreal_settings(club.network),
        "chain_gb_a_year": chain_gb(chosen),
        "calls_a_session": sum(chosen.session_calls.values()),
        "gas_a_session": gas_of(chosen.session_calls),
        "best": {"voters": best_voters["voters"], "copies": best_copies["copies"]},
        "suffices": not (best_voters["shortfalls"] or best_copies["shortfalls"]),
        "steps": [*creation_steps(club, choose_voters(club, best_voters["voters"]), best_copies["copies"])],
    }


def sum_credit(club: ClubDescription, voters: Sequence[int], runs: Runs) -> dict[str, Any]:
    """Return each group's work, credit, slots and votes, from each seed's result of `simulate_credit`."""

    def total(name: str, nodes: Iterable[int]) -> int:
        return sum(run[name][node] for node in nodes for run in runs)

    everyone = range(len(club.members))
    epochs = sum(run["epochs"] for run in runs)
    groups = []
    for group in club.groups:
        nodes = [node for node, member in enumerate(club.members) if member is group]
        voting = [node for node in nodes if node in voters]
        shares = {
            f"share_{name}": total(name, nodes) / max(1, total(name, everyone)) for name in ("work", "credit", "slots")
        }
        groups.append(
            {
                "name": group.name,
                "credited": total("credit", nodes) / work if (work := total("work", nodes)) else None,
                **shares,
                "voters": len(voting),
                "votes_cast": total("votes", voting) / max(1, epochs * len(voting)) if voting else None,
            }
        )
    return {"rules": club.network.newest_rules, "groups": groups}


def _network_with(club: ClubDescription, copies: int) -> NetworkDescription:
    """Return the club's network with these copies, and with as many sessions as its groups record."""
    hourly_mb = 1_000 * fmean(group.recorded_gb for group in club.members) / (24 * MONTH_DAYS)
    return replace(club.network, replicas=copies, sessions=100 * hourly_mb / club.network.session_mb)


def _judge_voters(club: ClubDescription, count: int, runs: Runs) -> dict[str, Any]:
    chosen = choose_voters(club, count)
    quorum = count_quorum(club, chosen)
    waits = sorted(wait for run in runs for wait in run["waits_h"]) or [0.0]  # none if an invariant failed at once
    median, usual, longest = (waits[(len(waits) - 1) * percent // 100] for percent in (50, 95, 100))
    alert_hours = STALLED_EPOCHS * epoch_ms(club.network.rules) / HOUR_MS + STALL_ALERT_HOURS
    shortfalls = []
    if usual > club.finality_hours:
        cause = "too many voters are asleep" if quorum.spare < 0 else "epochs or the voters' outages are too long"
        shortfalls.append(f"finality takes over {club.finality_hours:g} hours, because {cause}")
    elif usual > alert_hours and any(all(group.week) for group in club.groups):
        shortfalls.append("finality waits for so long that the nodes that stay on raise the alert ChainStalled")
    if count < RESILIENT_VOTERS:
        shortfalls.append("if one voter is lost with its keys, nothing becomes final again")
    return {
        "voters": count,
        "quorum": quorum_size(count),
        "groups": dict(Counter(club.members[node].name for node in chosen)),
        "finality_hours": {"p50": median, "p95": usual, "max": longest},
        "no_quorum_hours_a_week": 7 * 24 * (1 - quorum.share),
        "spare_voters": quorum.spare,
        "shortfalls": shortfalls,
    }


def _rank_voters(row: Mapping[str, Any]) -> tuple[float, ...]:
    """Return a key that puts the best first: it survives a lost voter, has most to spare, and is hardest to forge."""
    stalls = row["no_quorum_hours_a_week"] if row["shortfalls"] else 0
    indispensable = row["voters"] if row["voters"] < RESILIENT_VOTERS else 0
    return len(row["shortfalls"]), stalls, indispensable, -row["spare_voters"], -row["voters"]


def _judge_copies(club: ClubDescription, count: int, runs: Runs) -> dict[str, Any]:
    kept = [min(count, copies) for run in runs for copies in run["copies"]]
    groups = [_group_costs(club, group, count, fmean(kept), runs) for group in club.groups]
    repair_h = fmean(run["repair_h"] for run in runs) + _copying_hours(club, runs)
    lost_ppm = 1e6 * sum(times * _lost(club, copies, repair_h) for copies, times in Counter(kept).items()) / len(kept)
    unfetchable = YEAR_HOURS * fmean(run["recording_unfetchable"] for run in runs)
    unreplaced = sum(run["unreplaced"] for run in runs)
    rules = [
        (
            fmean(kept) < (1 - TOLERATED) * min(count, club.holders - 1),
            "the disks are too small for all copies, or too few members are online together",
        ),
        (
            unreplaced > TOLERATED * (unreplaced + sum(run["replaced"] for run in runs)),
            "a departed member's copies are not all replaced, for lack of space or of time online",
        ),
        (
            ACCURACY * lost_ppm > club.lost_ppm,
            f"the loss may exceed {club.lost_ppm:g} per million, as the formula is good to a factor of {ACCURACY}",
        ),
        (
            unfetchable > club.unfetchable_hours,
            f"a recording cannot be fetched for over {club.unfetchable_hours:g} hours a year",
        ),
        *(
            (
                costs["kb_s"] > group.line_kb_s,
                f"group {group.name} exceeds its line of {group.line_kb_s:,} kB/s",
            )
            for group, costs in zip(club.groups, groups, strict=True)
        ),
        *(
            (
                is_unexpected_donation(1e9 * costs["disk_gb"] / club.network.chunk_bytes, 10**9 * group.disk_gb),
                f"group {group.name} gets more small replicas than earn credit, which raises an alert",
            )
            for group, costs in zip(club.groups, groups, strict=True)
        ),
    ]
    return {
        "copies": count,
        "placed": fmean(kept),
        "unfetchable_hours": unfetchable,
        "chunk_unfetchable_hours": YEAR_HOURS * fmean(run["chunk_unfetchable"] for run in runs),
        "repair_hours": repair_h,
        "lost_ppm": lost_ppm,
        "groups": groups,
        "shortfalls": [reason for fails, reason in rules if fails],
    }


def _rank_copies(club: ClubDescription, row: Mapping[str, Any]) -> tuple[int, float]:
    """Return a key that puts the best first: it misses the fewest limits, and exceeds the worst one least."""
    limits = [
        (ACCURACY * row["lost_ppm"], club.lost_ppm),
        (row["unfetchable_hours"], club.unfetchable_hours),
        *((costs["kb_s"], group.line_kb_s) for group, costs in zip(club.groups, row["groups"], strict=True)),
    ]
    factors = (value / (limit or float_info.epsilon) for value, limit in limits if value > limit)
    return len(row["shortfalls"]), max(factors, default=0.0)


def _copying_hours(club: ClubDescription, runs: Runs) -> float:
    """Return a copy's mean wait while the others' lines carry a departed member's replicas at their full size."""
    held_kb = 1e6 * fmean(sum(run["held_gb"]) for run in runs) / club.holders
    kb_s = sum(group.line_kb_s * group.online_share for group in club.members if group.disk_gb)
    return held_kb / kb_s / HOUR_S / 2


def _lost(club: ClubDescription, copies: int, repair_h: float) -> float:
    """Return the yearly chance that a one-hour recording with this many copies loses a chunk."""
    network = replace(club.network, nodes=max(club.holders, copies + 1), replicas=copies)
    return min(1.0, lost_by_formula(network, repair_h).session) if copies else 1.0


def _group_costs(club: ClubDescription, group: NodeGroup, copies: int, placed: float, runs: Runs) -> dict[str, Any]:
    """Return the disk and the monthly traffic of one node of a group."""
    network = _network_with(club, copies)
    nodes = [node for node, member in enumerate(club.members) if member is group]
    held, received, sent = (
        fmean(run[name][node] for run in runs for node in nodes)
        for name in ("held_gb", "received_gb_a_day", "sent_gb_a_day")
    )
    repairs = held * (yearly_rate(network.departure, 12) + yearly_rate(network.disk_failure)) / 12
    size = network.chunk_bytes
    _, checks = monthly_bytes(daemon_limits(network), network.nodes, round(1e9 * held), size=size)
    first_checks = MONTH_DAYS * held / network.kept_days * placed * challenge_bytes(size) / size
    each_way = repairs + first_checks + call_traffic_gb(network) / 12 + group.online_share * checks / 2e9
    incoming = each_way + MONTH_DAYS * (received + held / network.kept_days)
    outgoing = each_way + MONTH_DAYS * sent + placed * group.recorded_gb
    return {
        "name": group.name,
        "disk_gb": held,
        "traffic_gb_a_month": incoming + outgoing,
        "kb_s": 1e6 * max(incoming, outgoing) / (MONTH_DAYS * DAY_S * group.online_share),
    }


def creation_steps(club: ClubDescription, voters: Sequence[int], copies: int) -> Iterator[dict[str, str]]:
    """Yield the commands that create a network, and where to run each. No command contains a group's name."""
    members, network = club.members, club.network
    founder = voters[0]

    def describe(nodes: Sequence[int]) -> str:
        return f"node{'s' * (len(nodes) > 1)} {', '.join(str(node + 1) for node in nodes)} ({members[nodes[0]].name})"

    def identities(nodes: Sequence[int]) -> str:
        return " ".join(f"$ID{node + 1}" for node in nodes)

    first = f"on {describe([founder])}"
    options = network.rules | network.version | network.storage | {"copies": copies}
    create, mark, remark = network_command(options).partition("  #")
    yield {"on": first, "command": f"{create} --replicas-gb {members[founder].disk_gb}{mark}{remark}"}
    yield {"on": f"{first}, once it is running", "command": "lucid-node network invite"}
    for group in club.groups:
        if nodes := [node for node, member in enumerate(members) if member is group and node != founder]:
            yield {
                "on": f"on {describe(nodes)}",
                "command": f"lucid-node network join $LINK --replicas-gb {group.disk_gb}",
            }
    # While the founder is the only voter, it decides alone. An admission without a vote takes two endorsements.
    others = [node for node in range(len(members)) if node not in voters]
    when = "once all are running"
    for start in range(0, len(others), BALLOTS_MAX // 2):
        batch = identities(others[start : start + BALLOTS_MAX // 2])
        yield {"on": f"{first}, {when}", "command": f"lucid-node network admit --no-vote {batch}"}
        when = "in the next epoch"
    if voters[1:]:
        yield {"on": f"{first}, {when}", "command": f"lucid-node network admit {identities(voters[1:])}"}
    yield {"on": "on every node", "command": network.retention_command}
