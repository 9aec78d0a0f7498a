"""Plain descriptions of what a network's finality depends on, for `status`, `doctor`, alerts and `network members`.

Source: docs/internals/protocol.md §7.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from consensus.blocks.finality import quorum_overlap, quorum_size
from consensus.params import RULES_1, RULES_4
from node.alerts.findings import Finding
from node.exits import CommandError
from node.health.calls import ChainStatus, DaemonStatus
from node.health.isolation import ISOLATED, with_dial_errors
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.network_spec.calls import FinalityStatus, RestoreStatus
from node.network_spec.membership import joined_network
from node.network_spec.timeline import era_start
from node.text.console import format_count, format_time

_NAMED: Final = 5
STALLED_EPOCHS: Final = 6
_SINGLE: Final = "only one voter: it should admit two always-on machines, if any, with `lucid-node network admit ID ID`"
_EXIT: Final = "If they will never return, `lucid-node network move` takes your recordings to another network"
_CLUB_NODES: Final = 3
"""From this size on, a network can do without any one of its nodes."""


def tolerance(voters: int) -> tuple[int, int]:
    """Return how many voters may be offline while finality continues, and how many may lie without harm."""
    return voters - quorum_size(voters), quorum_overlap(voters) - 1


def describe_tolerance(voters: int) -> str:
    """Describe what a number of voters tolerates from rules 2 on."""
    if voters == 1:
        return "nothing becomes final while the only voter is offline, and everyone must trust it"
    if voters == 2:
        return "finality waits while either voter is offline, and ends if one is lost; one voter alone cannot lie"
    offline, liars = tolerance(voters)
    safety = (
        f"the history is safe even if {format_count(liars, 'voter lies', 'voters lie')}"
        if liars
        else "a lying voter could finalise two histories, but its signatures would prove it"
    )
    return f"finality tolerates {format_count(offline, 'offline voter')}; {safety}"


def is_waiting(status: FinalityStatus) -> bool:
    """Return whether the voters that have voted recently are too few for a quorum."""
    return status["indispensable"] in status["missing"] or status["voters"] - len(status["missing"]) < status["quorum"]


def is_stalled(chain: ChainStatus, epoch: int) -> bool:
    """Return whether nothing has become final for longer than a restart or a short absence explains."""
    return bool(chain["voters"]) and epoch - chain["final_hour"] > STALLED_EPOCHS


def describe_finality(status: FinalityStatus, *, is_isolated: bool = False) -> Iterator[str]:
    """Describe the rules and the quorum, and either what it tolerates or what it is waiting for."""
    if problem := status.get("own_problem"):
        yield f"unknown, because {problem['message']}"
        return
    yield f"rules {status['rules']}: {format_count(status['voters'], 'voter')}, quorum {status['quorum']}"
    if is_waiting(status):
        yield describe_wait(status, is_isolated=is_isolated)
        return
    if status["rules"] == RULES_1:
        yield _describe_rules_1(status)
    elif status["indispensable"]:
        yield f"{name_members(status, [status['indispensable']])} must stay online until the new voters have taken over"
    else:
        yield describe_tolerance(status["voters"])
        if status["joining"]:
            yield f"{format_count(status['joining'], 'admitted node is', 'admitted nodes are')} about to vote"
        elif status["voters"] == 1 and not is_isolated:
            yield _SINGLE
    if "next_rules" in status and status["adoption"] is not None:
        yield f"rules {status['next_rules']} apply from {format_time(status['adoption'])}"
    if status.get("coming"):
        yield describe_coming_voters(status)
    if status["missing"]:
        yield f"not voting at present: {name_members(status, status['missing'])}"
    if status["unconfirmed"]:
        yield _describe_restore_wait(status, is_isolated=is_isolated)


def describe_coming_voters(status: FinalityStatus) -> str:
    """Name the members that may become voters by their work, and the commands that prevent it."""
    coming = status.get("coming", [])
    nodes = [member["node"] for member in coming]
    role = "a voter" if len(nodes) == 1 else "voters"
    news = (
        f"{name_members(status, nodes)} can become {role} without being admitted, "
        f"from {format_time(coming[0]['earliest'])}, and finality waits while too many voters are offline"
    )
    upgrade = "`lucid-node network upgrade --rules 4`"
    if status["rules"] == RULES_1:
        return f"{news}: the founder can prevent that with {upgrade}"
    ids = " ".join(node[:ID_DIGITS] for node in nodes[:_NAMED])
    remedy = f"to prevent that, {_describe_quorum(status)} `lucid-node network admit --no-vote {ids}` before then"
    if status.get("next_rules", status["rules"]) >= RULES_4:
        return f"{news}: {remedy}"
    return f"{news}: {remedy}. After {upgrade}, a small network gains no voter without a decision"


def _describe_quorum(status: FinalityStatus) -> str:
    return "the voter runs" if status["voters"] == 1 else f"{status['quorum']} of the {status['voters']} voters run"


def describe_wait(status: FinalityStatus, *, is_isolated: bool = False) -> str:
    """State that finality waits, for whom, and what to do about it."""
    if problem := status.get("own_problem"):
        return problem["message"]
    if is_isolated:
        others = [node for node in status["missing"] if node != status.get("node")]
        missing = name_members(status, others) if others else "a connection"
        more = f"; {_describe_restore_wait(status, is_isolated=True)}" if status["unconfirmed"] else ""
        return f"finality waits for {missing}, as far as this node can tell without peers{more}"
    return f"finality waits: {explain_stall(status)}"


def _describe_rules_1(status: FinalityStatus) -> str:
    founder = status["indispensable"]
    risk = (
        "only the founder fills the slots that no leader fills"
        if founder is None
        else f"nothing becomes final without the founder, {name_members(status, [founder])}"
    )
    if status["adoption"] is None:
        return f"{risk}: the founder can change that with `lucid-node network upgrade`"
    return f"{risk}, until the first handover of voters after {format_time(status['adoption'])} brings the new rules"


def _describe_restore_wait(status: FinalityStatus, *, is_isolated: bool = False) -> str:
    """Describe why a restored voter does not vote yet. The risky way out is named only if waiting may not help."""
    wait = status.get("restore", RestoreStatus(reason="confirmations", nodes=[]))
    way_out = "see `lucid-node network resume-voting --help`"
    match wait["reason"]:
        case "no_chain":
            return "this node was restored, and does not vote before it has received the chain from another member"
        case "clock":
            return "this node was restored, and does not vote before the other members have confirmed its clock"
        case "lost_source":
            cause = "it has lost blocks that its last vote builds on"
            if is_isolated or not is_waiting(status):
                return f"this node cannot vote yet, because {cause}: keep it running and connected to the other voters"
            return (
                f"this node is stuck and cannot vote, because {cause}: ask every member to come online, since one may "
                f"have them. If finality still waits then, {way_out}"
            )
        case "own_quorum":
            return (
                "this node was restored, and may have finalised blocks that no other current voter has seen: "
                f"let it connect to every member, compare the final checkpoint in `lucid-node status --verbose`, "
                f"then {way_out}"
            )
        case _:
            pass
    voters = format_count(status["unconfirmed"], "more voter has", "more voters have")
    among = f" (of {name_members(status, wait['nodes'])})" if wait["nodes"] else ""
    is_stuck = len({*wait["nodes"]} - {*status["missing"]}) < status["unconfirmed"] and not is_isolated
    remedy = f"if they will never return, {way_out}" if is_stuck else "keep it running"
    return f"this node was restored, and votes again once {voters} signed on its chain{among}: {remedy}"


def explain_stall(status: FinalityStatus | None, *, is_isolated: bool = False, is_lasting: bool = False) -> str:
    """Describe what a stalled chain is waiting for. A daemon of an earlier release reports no `status`."""
    way_out = f". {_EXIT}" if is_lasting else ""
    if status is not None and (problem := status.get("own_problem")):
        return problem["message"]
    if is_isolated:
        return ISOLATED + way_out
    check = "check this node's connection and clock"
    if status is None:
        return check
    restored = _describe_restore_wait(status) if status["unconfirmed"] else None
    if restored and "restore" in status and status["restore"]["reason"] != "confirmations":
        return restored
    if not {*status["missing"]} - {status.get("node")}:
        return restored or f"no other voter is missing, so it may resume by itself; if not, {check}"
    patience = ". A voter that is connected may still be catching up, and then needs only time"
    blame = _describe_missing(status) + (f"; {restored}" if restored else patience + way_out)
    if "no_blocks_since" in status:
        since = format_time(status["no_blocks_since"])
        return f"this node has received no block since {since}, so it may be behind. If it is not, {blame}"
    return blame


def _describe_missing(status: FinalityStatus) -> str:
    needed = status["indispensable"]
    if needed is None or needed not in status["missing"]:
        return (
            f"it resumes once {status['quorum']} of its {format_count(status['voters'], 'voter')} vote, and these do "
            f"not: {name_members(status, status['missing'])}. If they are off, ask their operators to start or "
            "restore them. If they are on, this node may have missed an upgrade: run `lucid-node network update`"
        )
    name = name_members(status, [needed])
    if status["rules"] != RULES_1:
        return f"the new voters cannot take over without {name}: ask its operator to start or restore it"
    return (
        f"under rules 1 nothing becomes final without the founder, {name}: ask its operator to start it and to run "
        "`lucid-node network upgrade`, or whether it has published a new network file"
    )


def finality_findings(status: DaemonStatus, *, is_isolated: bool = False) -> Iterator[Finding]:
    """Warn if finality lacks a quorum, depends on one node, waits for this restored node, or gains a voter unasked."""
    chain = status.get("chain")
    finality = None if chain is None else chain.get("finality")
    if finality is None:
        return
    if problem := finality.get("own_problem"):
        if problem["cause"] == "stuck":
            yield Finding("chain.stuck", problem["message"])
        elif problem["cause"] != "clock":  # which has a finding of its own
            yield Finding("chain.behind", problem["message"])
        return
    if finality["unconfirmed"]:
        yield Finding("finality.restored", _describe_restore_wait(finality, is_isolated=is_isolated))
    elif is_waiting(finality):
        wait = describe_wait(finality, is_isolated=is_isolated)
        yield Finding("finality.waiting", with_dial_errors(wait, status, () if is_isolated else finality["missing"]))
    # Under rules 4 only a member with real work can join, and only among so many voters that one hardly matters.
    if finality.get("coming") and finality["is_voter"] and finality["rules"] < RULES_4:
        yield Finding("finality.coming", describe_coming_voters(finality))
    if status["directory"] < _CLUB_NODES or "no_blocks_since" in finality:
        return
    if finality["rules"] == RULES_1 and finality["indispensable"] and finality["adoption"] is None:
        yield Finding("finality.founder", _describe_rules_1(finality))
    elif finality["rules"] != RULES_1 and finality["voters"] == 1 and not finality["joining"]:
        yield Finding("finality.single", f"finality ends if one machine is lost, because there is {_SINGLE}")


def describe_newer_terms(peer: str) -> str:
    """Return the warning for a node that has missed a change of the storage terms."""
    return (
        f"the network has changed its copies or its lease, and this node has the new file from {peer[:ID_DIGITS]}: "
        "review and install it with `lucid-node network update`"
    )


def adoption_findings(home: Home, status: DaemonStatus) -> Iterator[Finding]:
    """Warn if the daemon does not follow newer storage terms, or the rules that its network file announces."""
    if peer := status.get("newer_terms_peer"):
        yield Finding("upgrade.missed", describe_newer_terms(peer))
        return
    chain = status.get("chain")
    with suppress(CommandError):  # the check of the network file reports it
        terms = joined_network(home)
        if chain is None or terms is None or terms.adoption is None:
            return
        adoption = era_start(terms, terms.adoption.era)
        finality: FinalityStatus | None = chain.get("finality")  # absent from a daemon of an earlier release
        if finality is None or finality["adoption"] != adoption:
            yield Finding(
                "upgrade.missed",
                f"the network file adopts rules {terms.adoption.rules} at {format_time(adoption)}, but the running "
                "node does not: restart it. If this persists, the chain has continued under the earlier rules, and the "
                "founder or the voters must set a new date with `lucid-node network upgrade`",
            )


def name_members(status: FinalityStatus, nodes: Sequence[str]) -> str:
    """List members by name. The ID always follows, because two can have the same name."""
    names = {**status.get("names", {}), status.get("node", ""): "this node"}
    titles = [f"{names[node]} ({node[:ID_DIGITS]})" if node in names else node[:ID_DIGITS] for node in nodes[:_NAMED]]
    return ", ".join(titles) + (f" and {len(nodes) - _NAMED} more" if len(nodes) > _NAMED else "")
