"""TRON transactions that signers pass around as files.

The files use tronweb's JSON format, so programs based on tronweb can sign the same transaction.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from consensus.encoding import MalformedError
from node.control.client import ask
from node.exits import CheckFailedError, CommandError, UsageError, explain_os_errors
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import Approval
from node.payouts.calls import CHECK_TRANSACTION, CheckTransactionArguments
from node.payouts.multisig.expiry import BRIEF_MS, advise_lasting, describe_expiry
from node.payouts.multisig.signing import SigningReview, review_signing
from node.payouts.multisig.signing_rule import approvals_of
from node.payouts.transaction_review import transaction_problem
from node.text.value_parsers import decode_text
from node.tron.transactions import RAW_BYTES_MAX, SignedTransaction, read, signer_of, txid
from pipeline import durable
from pipeline.clock import wall_ms


@dataclass(frozen=True, slots=True)
class TransactionFile:
    """A transaction with its file's name and JSON. Signing keeps the fields that other programs have written."""

    name: str
    document: Mapping[str, object]
    signed: SignedTransaction


def review_transaction(
    home: Home, signed: SignedTransaction, *, is_emergency: bool = False, restored: Sequence[str] = ()
) -> SigningReview:
    """Compare a transaction with the vote and with the signers on TRON. A signer may be offline."""
    return review_signing(home, [signed.raw], approvals_of([signed]), is_emergency=is_emergency, restored=restored)


def check_signable(home: Home, raw: bytes, warn: Callable[[str], None]) -> None:
    """Raise CommandError if a transaction has expired, or `check_addresses` refuses it."""
    if (left_ms := read(raw).expires_ms - wall_ms()) < 0:
        raise UsageError(f"the transaction cannot be signed, because {describe_expiry(raw)}")
    if left_ms < BRIEF_MS:
        warn(f"Warning: it expires in {left_ms // 1000} seconds. If that is too soon, {advise_lasting(raw)}.")
    check_addresses(home, raw, warn)


def save_transaction(file: TransactionFile, review: SigningReview, approval: Approval) -> list[Approval]:
    """Add an approval to a transaction's file, and drop those that do not count. Return the ones that it then has."""
    earlier = [*review.approvals]
    with suppress(CommandError):  # another signer may have signed the same file in the meantime
        if (latest := read_transaction(file.name).signed).raw == file.signed.raw:
            earlier += approvals_of([latest])
    approvals = review.rule.counted([*earlier, approval])
    signatures = [one.signatures[0].hex() for one in approvals]
    with explain_os_errors(f"{file.name} cannot be written"):
        durable.replace(Path(file.name), _json({**file.document, "signature": signatures}))
    return approvals


def write_unsigned(
    home: Home, name: str, raw: bytes, *, is_emergency: bool = False, restored: Sequence[str] = ()
) -> SigningReview:
    """Write a transaction to a new file, and return who has to sign it."""
    with output(name) as file:
        file.write(encode_transaction(SignedTransaction(raw, ())))
    return review_transaction(home, SignedTransaction(raw, ()), is_emergency=is_emergency, restored=restored)


def encode_transaction(signed: SignedTransaction) -> bytes:
    """Return the content of a transaction's file."""
    return _json(_unsigned_json(signed.raw) | {"signature": [signature.hex() for signature in signed.signatures]})


def check_addresses(home: Home, raw: bytes, warn: Callable[[str], None]) -> None:
    """Raise CheckFailedError if a transaction would lose money or lock an account. A signer may be offline."""
    problem = transaction_problem(known_payouts(home), raw)
    if problem is None:
        try:
            problem = ask(home.path, CHECK_TRANSACTION, CheckTransactionArguments(raw=raw.hex()))["problem"]
        except CommandError as error:
            warn(f"Warning: its addresses were not checked on TRON ({error}).")
    if problem is not None:
        raise CheckFailedError(f"{problem}: ask for a corrected transaction")


def known_payouts(home: Home) -> Payouts | None:
    """Return the payout configuration, if the data directory exists and has one."""
    return current_payouts(joined_network(home) if home.path.exists() else None)


def read_transaction(name: str) -> TransactionFile:
    """Read a transaction's file. Raise UsageError if the transaction is invalid or unsupported."""
    return parse_transaction(name, read_input(name, 4 * RAW_BYTES_MAX, "transaction"))


def parse_transaction(name: str, data: bytes) -> TransactionFile:
    """Parse the content of a transaction's file. Raise UsageError if the transaction is invalid or unsupported."""
    try:
        document = _parse_transaction(data)
        raw = bytes.fromhex(document["raw_data_hex"])
        signatures = [bytes.fromhex(one) for one in document.get("signature") or ()]
        # Some programs write v as 27 or 28.
        plain = tuple(
            [
                signature[:64] + bytes([signature[64] - 27]) if signature[64:] in {b"\x1b", b"\x1c"} else signature
                for signature in signatures
            ]
        )
        read(raw)
        for one in plain:
            signer_of(raw, one)
    except (MalformedError, ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise UsageError(f"{name} does not contain a supported transaction ({error}): do not sign it") from error
    return TransactionFile(name, document, SignedTransaction(raw, plain))


def _parse_transaction(data: bytes) -> dict[str, Any]:
    """Return the JSON form of a transaction that was given as JSON, hex or raw bytes."""
    try:
        text = decode_text(data).strip()
    except ValueError:
        return _unsigned_json(data)
    if text.startswith("{"):
        fields: dict[str, Any] = json.loads(text)
        inner = fields.get("transaction")  # the builders of contract calls wrap it in a result
        return inner if isinstance(inner, dict) and "raw_data_hex" not in fields else fields
    return _unsigned_json(bytes.fromhex(text.removeprefix("0x")) if text.isascii() and text[:1].isalnum() else data)


def _unsigned_json(raw: bytes) -> dict[str, object]:
    return {"txID": txid(raw).hex(), "raw_data_hex": raw.hex(), "signature": []}


def _json(document: Mapping[str, object]) -> bytes:
    return json.dumps(document, indent=1).encode() + b"\n"
