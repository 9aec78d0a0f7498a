"""The `explain` command: how a node's credits (its witnessed work) and its weight in leader election are calculated."""

import argparse
from collections.abc import Iterator, Sequence

from consensus.params import RULES_4
from node.commands.epochs import EpochFormatter, joined_epoch_formatter
from node.commands.member_ids import PREFIX_DIGITS, find_member, id_prefix
from node.commands.options import CommandParser, not_logged
from node.control.client import ask
from node.exits import DONE, NO
from node.health.credit import CreditReason, explain_credit, has_own_credit, is_capped
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.network_spec.calls import EXPLAIN, MEMBERS, CreditBreakdown, EpochCredit, ExplainArguments
from node.text.console import Console, format_count


def explain(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print how a node's weight in leader election was calculated. Exit with 1 if the node is not registered."""
    home.check()
    node = args.node
    if node is not None and len(node) < 64:  # a whole ID may name a node that is no longer known
        node = find_member(ask(home.path, MEMBERS), node)["node"]
    score = ask(home.path, EXPLAIN, None if node is None else ExplainArguments(node=node))
    reason = explain_credit(score)
    say_reason(console, reason)
    for line in _format_explanation(score, joined_epoch_formatter(home), PeerNames(home.names)):
        console.say(line)
    console.result({**score, "reason": reason})
    return DONE if score["registered"] else NO


def say_reason(console: Console, reason: CreditReason | None) -> None:
    """Print the main cause of a node's credit and its remedy, followed by an empty line."""
    if reason is not None:
        console.say(*filter(None, (reason["sentence"], reason["remedy"])), "")


def _format_explanation(score: CreditBreakdown, when: EpochFormatter, names: PeerNames) -> Iterator[str]:
    first = score["since_hour"]
    since = f"since {when(first)}" if score["registered"] and first is not None else "not in this era"
    following = "yes" if score["registered_next"] else "not yet"
    yield f"node        {names.title(score['node'], 64)}"
    if score["entity"] != score["node"]:
        yield f"pool        {score['entity']}"
    yield f"registered  {since}; for the next era: {following}"
    if "first_lead_hour" in score:
        yield (
            f"can lead    from {when(score['first_lead_hour'])} at the earliest, if it stays online: "
            "it registers by itself for a new era, or sooner once the voters admit it"
        )
    if score["expelled_hour"] is not None:
        yield f"expelled    at {when(score['expelled_hour'])}: it signed two conflicting messages"
    voter = f"{score['votes_per_mille']} ‰ of the votes due in the last 24 epochs" if score["voter"] else "not a voter"
    yield f"votes       {voter}"
    yield (
        f"work        {score['work_mb']} MB in {score['window_hours']} epochs (hours on mainnet), "
        f"at most {score['cap_mb']} per epoch; {score['floors']} epochs without work"
    )
    effect = (
        "this much counts even with few witnesses" if _has_rules_4(score) else "at most 1.5 times this amount counts"
    )
    yield f"usual       {score['usual_mb']} MB per epoch: {effect}"
    yield (
        f"liveScore   {score['live_ppm'] / 10_000:g} %, {score['led']} slots led, "
        f"{len(score['misses'])} missed{_format_misses(score['misses'], when)}"
    )
    yield "            up to the last complete epoch; a slot that needed no block counts as led"
    share = 100 * score["weight"] / score["weight_of_all"] if score["weight_of_all"] else 0
    yield f"weight      {share:.2f} % in leader election, two epochs from now"
    yield from _format_epochs(score, when)
    for work in score["not_settled"]:
        yield (
            f"  {when(work['hour'])} {work['storage']:>12} MB stored, {work['relay']} relayed, "
            f"uptime {work['uptime']} ‰: not settled yet"
        )
    if not score["hours"] and not score["not_settled"]:
        yield "  no report about this node is on the chain, so it has no credit"


def _format_epochs(score: CreditBreakdown, when: EpochFormatter) -> Iterator[str]:
    """Yield the settled epochs, with one line for each stretch without a report."""
    rows = score["hours"]
    end = score["conditions"]["settled_hour"] + 1 if "conditions" in score else 0
    for row, following in zip(rows, [*(row["hour"] for row in rows[1:]), end], strict=False):
        yield f"  {when(row['hour'])} {row['work']:>12} MB{_describe_epoch(row, score)}"
        if (missing := following - row["hour"] - 1) > 0:
            gap = f"no report for {format_count(missing, 'epoch')}; it was absent, or had too few witnesses"
            yield f"  {when(row['hour'] + 1)} {0:>12} MB: {gap}"


def _has_rules_4(score: CreditBreakdown) -> bool:
    return "conditions" in score and score["conditions"]["rules"] >= RULES_4


def _describe_epoch(row: EpochCredit, score: CreditBreakdown) -> str:
    share = "for including other nodes' reports in its blocks"
    if not row["hours"]:
        return f" {share}; no report of its own"
    notes = [f" of {row['witnessed']} witnessed, uptime {row['uptime']} ‰"]
    if is_capped(row):
        notes.append(f"limited by its usual work{' or missed votes' if score['voter'] else ''}")
    if row["work"] and not has_own_credit(row):
        notes.append(f"all of it is {share}")
    elif row["work"] > row["witnessed"]:
        notes.append(f"the rest is {'for an epoch with few witnesses, or ' * _has_rules_4(score)}{share}")
    return "; ".join(notes)


def _format_misses(epochs: Sequence[int], when: EpochFormatter) -> str:
    return f" ({', '.join(map(when, epochs[-8:]))})" if epochs else ""


def define_explain(parser: CommandParser) -> None:
    """Define `lucid-node explain`."""
    parser.describe(not_logged(explain), "Exits with 1 if the node is not registered.", examples=["lucid-node explain"])
    parser.add_argument(
        "node",
        metavar="ID",
        type=id_prefix,
        nargs="?",
        help=f"a node ID, or at least its first {PREFIX_DIGITS} digits (default: this node)",
    )
