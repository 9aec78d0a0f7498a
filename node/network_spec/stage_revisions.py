"""Revisions of a network file that concern payout stages: making one, accepting one, and describing its stages."""

from collections.abc import Iterator, Sequence
from dataclasses import fields
from typing import Annotated, Any, Final, TypedDict

from consensus.ids import Millis
from node.control.declaration import Hex, Time
from node.exits import UsageError
from node.network_spec.network_file import (
    SUGGESTED_NODES_MAX,
    Carrier,
    NetworkTerms,
    PayingTerms,
    StagedTerms,
    SuggestingTerms,
    period_at,
    period_start,
    stages_of,
    suggested_nodes,
)
from node.network_spec.payout_config import LedgerMode, Payouts, ledger_mode
from node.network_spec.stages import PayoutStage
from node.text.amounts import format_amount
from node.text.console import format_time
from node.tron.addresses import format_address
from node.tron.node_settings import check_suggested

NOTICE_PERIODS_MAX: Final = 24
"""The latest start of a stage, in periods from now. A later one is a typing error, and would hold up all others."""
_MONEY: Final = {LedgerMode.SANDBOX: "test money", LedgerMode.MAINNET: "real USDT"}


class LedgerSpan(TypedDict):
    """The payout periods that use one kind of money."""

    first: Annotated[int, "The first payout period."]
    last: Annotated[int | None, "The last payout period; null if no change is announced."]
    begins: Time
    ledger: Annotated[str, "`sandbox` for test money, or `mainnet` for real USDT."]
    tron: Annotated[Hex, "The ID of the TRON chain's genesis block."]


def choose_period(terms: NetworkTerms, wanted: int | None, now: Millis) -> int:
    """Return the first period of a new stage. By default, members get a quarter of a period or more to install it.

    Raises UsageError.
    """
    current = period_at(terms, now)
    earliest = max(current + 1, stages_of(terms)[-1].period)
    if wanted is None:
        notice = (period_start(terms, 1) - period_start(terms, 0)) // 4
        return max(earliest, period_at(terms, Millis(now + notice)) + 1)
    latest = max(earliest, current + NOTICE_PERIODS_MAX)
    if not earliest <= wanted <= latest:
        raise UsageError(
            f"payout period {wanted} is too {'early' if wanted < earliest else 'far away'}: choose one from "
            f"{earliest}, which begins at {format_time(period_start(terms, earliest))}, to {latest}"
        )
    return wanted


def with_payouts(
    terms: NetworkTerms, payouts: Payouts, now: Millis, reference_fee: int = 0, tron_nodes: Sequence[str] = ()
) -> PayingTerms:
    """Return the next revision of a network specification, with its first payout configuration.

    A `reference_fee` selects payroll version 2 from the first period on. That takes a stage, which must be dated
    before its period so that no payroll changes afterwards. There are no payrolls yet, so this one is dated back.
    """
    first = payouts.first_month
    upgrade = PayoutStage(first, Millis(min(now, period_start(terms, first) - 1)), payouts, reference_fee)
    return _next_revision(terms, now, payouts, [upgrade] if reference_fee else [], tron_nodes)


def with_stage(terms: PayingTerms, stage: PayoutStage) -> PayingTerms:
    """Return the next revision of a network specification, with one more stage."""
    return _next_revision(terms, stage.signed, terms.payouts, [*stages_of(terms)[1:], stage], suggested_nodes(terms))


def with_suggested_nodes(terms: PayingTerms, tron_nodes: Sequence[str], now: Millis) -> PayingTerms:
    """Return the next revision of a network specification, which suggests these TRON nodes."""
    return _next_revision(terms, now, terms.payouts, stages_of(terms)[1:], tron_nodes)


def check_suggestion(terms: NetworkTerms, tron_nodes: Sequence[str]) -> None:
    """Raise UsageError unless the members of a network may use these TRON nodes at its author's suggestion."""
    if len(tron_nodes) > SUGGESTED_NODES_MAX:
        raise UsageError(f"too many TRON nodes are suggested: name at most {SUGGESTED_NODES_MAX}")
    check_suggested(tron_nodes, is_local=terms.genesis.carrier is Carrier.LOOPBACK)


def _next_revision(
    terms: NetworkTerms, now: Millis, payouts: Payouts, stages: Sequence[PayoutStage], tron_nodes: Sequence[str]
) -> PayingTerms:
    """Return the next revision in the oldest version of the record that can hold it, which most releases read."""
    kept: dict[str, Any] = {field.name: getattr(terms, field.name) for field in fields(NetworkTerms)}
    kept |= {"sequence": terms.sequence + 1, "issued": now, "payouts": payouts}
    if tron_nodes:
        return SuggestingTerms(**kept, stages=tuple(stages), tron_nodes=tuple(tron_nodes))
    return StagedTerms(**kept, stages=tuple(stages)) if stages else PayingTerms(**kept)


def check_keeps_stages(held: NetworkTerms, terms: NetworkTerms, name: str) -> None:
    """Raise UsageError unless a revision keeps every payout stage that this node knows."""
    known = stages_of(held)
    if stages_of(terms)[: len(known)] != known:
        raise UsageError(
            f"{name} changes the network's payout accounts or omits a payout stage, which would lose carried-over "
            "amounts and could repeat payments: ask its author to revise the newest file; nothing was changed"
        )


def ledger_spans(terms: NetworkTerms | None) -> list[LedgerSpan]:
    """Return the kind of money of all payout periods, past and announced, with one span for each treasury."""
    spans = list[LedgerSpan]()
    if terms is None:
        return spans
    for payouts in {stage.payouts.books: stage.payouts for stage in stages_of(terms)}.values():
        first = payouts.first_month
        if spans:
            spans[-1]["last"] = first - 1
        begins = period_start(terms, first)
        spans.append(
            {"first": first, "last": None, "begins": begins, "ledger": ledger_mode(payouts), "tron": payouts.tron.hex()}
        )
    return [span for span in spans if span["last"] is None or span["last"] >= span["first"]]


def describe_spans(spans: Sequence[LedgerSpan]) -> Iterator[str]:
    """Yield which money each payout period uses, if that changes."""
    for span in spans if len(spans) > 1 else ():
        money = _MONEY[LedgerMode(span["ledger"])]
        if span["last"] is not None:
            yield f"periods {span['first']} to {span['last']}: {money}, which does not carry over"
            continue
        nodes = "" if span["tron"] == spans[-2]["tron"] else ", on another TRON chain: tron.nodes must name its nodes"
        yield f"from period {span['first']} ({format_time(span['begins'])}): {money}{nodes}"


def describe_stages(terms: NetworkTerms, first: int = 1) -> Iterator[str]:
    """Yield what each stage changes, starting with the one at position `first`."""
    stages = stages_of(terms)
    for before, stage in zip(stages[first - 1 :], stages[first:], strict=False):
        payouts = stage.payouts
        start = f"from period {stage.period} ({format_time(period_start(terms, stage.period))})"
        routers = f"{format_address(payouts.router)} and {format_address(payouts.kyc_router)}"
        if payouts.books != before.payouts.books:
            yield (
                f"{start}: {_MONEY[ledger_mode(payouts)]} with empty books, treasury "
                f"{format_address(payouts.treasury)}, token {format_address(payouts.usdt)}, routers {routers}, "
                f"signers {', '.join(map(format_address, payouts.signers))}, "
                f"compliance key {format_address(payouts.compliance)}"
            )
        elif payouts != before.payouts:
            yield f"new routers for all unpaid periods: {routers}, compliance key {format_address(payouts.compliance)}"
        if stage.postpones:
            yield "the previous change of the reference fee is void, because the signers paid without it"
        if stage.postpones or stage.reference_fee != before.reference_fee:
            yield f"{start}: payroll version 2, with a reference fee of {format_amount(stage.reference_fee)} USDT"


def advise_on_nodes(terms: NetworkTerms, first: int) -> Iterator[str]:
    """Yield when `tron.nodes` must change, for the stages from position `first` on."""
    stages = stages_of(terms)
    for before, stage in zip(stages[first - 1 :], stages[first:], strict=False):
        if stage.payouts.tron != before.payouts.tron:
            is_real = ledger_mode(stage.payouts) is LedgerMode.MAINNET
            chain = "TRON's mainnet" if is_real else f"the chain with the genesis block {stage.payouts.tron.hex()}"
            when = format_time(period_start(terms, stage.period))
            yield f"From {when}, tron.nodes in config.toml must name nodes of {chain}."
            if suggested_nodes(terms):
                yield "The author must then suggest nodes of that chain, with `lucid-node payout suggest-nodes URL`."
