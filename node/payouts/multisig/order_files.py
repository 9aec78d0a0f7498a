"""Treasury orders as the JSON files that the signers pass around."""

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.control.client import ask
from node.exits import CommandError, UsageError, explain_os_errors
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network, network_of
from node.payouts.batches.batch import Approval
from node.payouts.batches.kyc import kyc_hash
from node.payouts.batches.kyc_list import clean_reference
from node.payouts.calls import CONCEAL_KYC, KycHashes
from node.payouts.multisig import order_calls
from node.payouts.multisig.order_api import read_transactions, write_transactions
from node.payouts.multisig.signing import SigningReview, parse_accounts, review_signing
from node.payouts.multisig.signing_rule import approvals_of, attach
from node.text.value_parsers import decode_text
from node.tron.addresses import parse
from node.tron.transactions import SignedTransaction
from pipeline import durable

ORDER_BYTES_MAX: Final = 256 << 10


@dataclass(frozen=True, slots=True)
class ReviewedOrder:
    """An order's file, and the findings of this node, which builds the same transactions."""

    name: str
    review: order_calls.OrderReview
    signing: SigningReview


def check_treasury(home: Home) -> None:
    """Raise UsageError unless the node has joined a network with a treasury."""
    home.check()
    if current_payouts(joined_network(home)) is None:
        raise UsageError(f"the network of {home.path} has no treasury: see `lucid-node payout setup --help`")


def manual_payment(home: Home, period: int, account: str, kyc: str | None) -> order_calls.TreasuryRequest:
    """Return the request to pay one holder. `kyc` is the reference for a node operator's identity documents."""
    request = order_calls.TreasuryRequest(action="pay", month=period, account=account)
    if kyc is not None:
        check_treasury(home)
        if not (reference := clean_reference(kyc)):
            raise UsageError("--kyc is empty: give your reference for the person's identity documents")
        plain = kyc_hash(network_of(home), parse(account), reference)
        (request["kyc"],) = ask(home.path, CONCEAL_KYC, KycHashes(hashes=[plain.hex()]))["hashes"]
    return request


def create_order(home: Home, request: order_calls.TreasuryRequest, out: str) -> ReviewedOrder:
    """Have the daemon build an order, and write it to a new file."""
    check_treasury(home)
    review = ask(home.path, order_calls.PREPARE_TREASURY_ORDER, request)
    with output(out) as file:
        file.write(_encode(review["order"]))
    return _reviewed(home, out, review["order"], review)


def review_order(home: Home, name: str) -> ReviewedOrder:
    """Have the daemon check an order's file. Raises CommandError if it must not be signed."""
    check_treasury(home)
    order = _read_order(name)
    return _reviewed(home, name, order, ask(home.path, order_calls.REVIEW_TREASURY_ORDER, order))


def _reviewed(
    home: Home, name: str, order: order_calls.TreasuryOrder, review: order_calls.OrderReview
) -> ReviewedOrder:
    transactions = read_transactions(order)
    raws, elected = [signed.raw for signed in transactions], parse_accounts(review["signers"])
    return ReviewedOrder(name, review, review_signing(home, raws, approvals_of(transactions), elected))


def save_order(order: ReviewedOrder, approval: Approval) -> list[Approval]:
    """Add an approval to an order's file, and drop those that do not count. Return the ones that it then has."""
    raws = order.signing.raws
    whole = attach(raws, [*order.signing.approvals, approval])
    with suppress(CommandError):  # another signer may have signed the same file in the meantime
        whole = _merge([whole, read_transactions(_read_order(order.name))])
    approvals = order.signing.rule.counted(approvals_of(whole))
    transactions = write_transactions(attach(raws, approvals))
    signed = order_calls.TreasuryOrder(request=order.review["order"]["request"], transactions=transactions)
    with explain_os_errors(f"{order.name} cannot be written"):
        durable.replace(Path(order.name), _encode(signed))
    return approvals


def join_orders(home: Home, names: Sequence[str]) -> order_calls.TreasuryOrder:
    """Read copies of one order, and merge their signatures. Raises UsageError."""
    check_treasury(home)
    copies = [_read_order(name) for name in names]
    whole = _merge([read_transactions(copy) for copy in copies])
    return order_calls.TreasuryOrder(request=copies[0]["request"], transactions=write_transactions(whole))


def _read_order(name: str) -> order_calls.TreasuryOrder:
    """Read an order's file. The daemon checks the fields of its request."""
    data = read_input(name, ORDER_BYTES_MAX, "treasury order")
    with suppress(ValueError, KeyError, TypeError, RecursionError):
        document = json.loads(decode_text(data))
        order = order_calls.TreasuryOrder(request=document["request"], transactions=document["transactions"])
        if isinstance(document["request"], dict):
            return order
    raise UsageError(f"{name} is not a treasury order: `lucid-node treasury --help` lists the commands that write one")


def _encode(order: order_calls.TreasuryOrder) -> bytes:
    return json.dumps(order, indent=1).encode() + b"\n"


def _merge(copies: Sequence[Sequence[SignedTransaction]]) -> list[SignedTransaction]:
    """Join the signatures of several copies of one order. Raises UsageError for different orders."""
    if len({tuple(signed.raw for signed in copy) for copy in copies}) > 1:
        raise UsageError("these files contain different orders: send one order at a time")
    return [
        SignedTransaction(same[0].raw, tuple(dict.fromkeys(one for signed in same for one in signed.signatures)))
        for same in zip(*copies, strict=True)
    ]
