"""A network specification as text for people: its summary, and its file with that summary as comments."""

from dataclasses import fields
from typing import NamedTuple

from consensus.params import RULES_1
from node.home.peer_names import ID_DIGITS
from node.network_spec.network_file import NetworkTerms, PayingTerms, stages_of, suggested_nodes, write_file
from node.network_spec.stage_revisions import advise_on_nodes, describe_stages
from node.network_spec.storage_terms import describe_storage
from node.network_spec.timeline import era_start
from node.text.console import format_time
from node.tron.addresses import format_address
from pipeline.proofs.manifest import Signed


class NetworkChanges(NamedTuple):
    """The lines in which the summaries of two revisions differ, and what follows from them."""

    before: list[str]
    after: list[str]
    notes: list[str]


def describe_changes(held: NetworkTerms, terms: NetworkTerms) -> NetworkChanges:
    """Return what installing a revision changes."""
    before, after = describe_network(held), describe_network(terms)
    notes = [
        f"This node will follow rules {rules} from {format_time(era_start(terms, era))}."
        for rules, era in terms.adoptions
        if (rules, era) not in held.adoptions
    ]
    return NetworkChanges(
        [line for line in before if line not in after],
        [line for line in after if line not in before],
        [*notes, *advise_on_nodes(terms, max(1, len(stages_of(held))))],
    )


def text_of(signed: Signed, terms: NetworkTerms) -> str:
    """Return the text of a network file, including its comments."""
    return write_file(signed, _comments(terms))


def _comments(terms: NetworkTerms) -> list[str]:
    """Return a network file's comments, which the program never parses."""
    lines = [
        "These comments are informational and not signed; only the encoded text below counts.",
        *describe_network(terms),
    ]
    return [*lines, "To verify this file: lucid-node network show FILE"]


def describe_network(terms: NetworkTerms) -> list[str]:
    """Return the lines that summarise a network specification."""
    genesis = terms.genesis
    timing = genesis.timing
    lines = [
        f"network    {genesis.name} ({genesis.mode.name.lower()} over {genesis.carrier.name.lower()})",
        f"id         {terms.network.hex()}",
        f"created    {format_time(genesis.created)}; sequence {terms.sequence} of {format_time(terms.issued)}",
        f"author     {genesis.author.hex()}",
        (
            f"slots      {timing.slot_s} s, leader timeout {timing.rank_ms} ms, votes at {timing.vote_ms} ms, "
            f"leaders by {genesis.leader_rule.name.lower()}"
        ),
        (
            f"periods    epoch {timing.hour_slots} slots, era {timing.era_hours} epochs, "
            f"payout period {timing.month_hours} epochs, window {timing.window_days} days"
        ),
        f"rules      {genesis.rules}" + "".join(f", and {rules} from era {era}" for rules, era in terms.adoptions),
        f"admission  2^{genesis.admission_bits} hashes",
        *describe_storage(terms),
    ]
    optional = {field.name: getattr(timing, field.name) for field in fields(timing) if field.default is None}
    lines += [f"parameter  {name} = {value}" for name, value in optional.items() if value is not None]
    if terms.amendment is not None:
        signers = ", ".join(node.hex()[:ID_DIGITS] for node in terms.signers)
        lines.append(f"amendment  {terms.amendment.sequence}, signed by the voters {signers}")
    if isinstance(terms, PayingTerms):
        payouts = terms.payouts
        lines += [
            f"treasury   {format_address(payouts.treasury)} on TRON, USDT contract {format_address(payouts.usdt)}",
            f"routers    {format_address(payouts.router)}, and {format_address(payouts.kyc_router)} with KYC",
            f"signers    {', '.join(map(format_address, payouts.signers))}, until a vote replaces them",
            *(f"then       {line}" for line in describe_stages(terms)),
            *(f"tron node  {entry!a}, for members that configure none" for entry in suggested_nodes(terms)),
        ]
    first = "fallback" if genesis.rules == RULES_1 else "founder"
    lines += [f"{'founder' if at else first:<11}{node.hex()}" for at, node in enumerate(genesis.founders)]
    return lines + [f"bootstrap  {one.node.hex()}@{where}" for one in terms.bootstrap_nodes for where in one.addresses]
