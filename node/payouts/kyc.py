"""KYC attestations by the compliance key. Only a hash goes on chain; the identity documents stay with the officer."""

import re
from collections.abc import Mapping
from typing import Final

from consensus.ids import Address
from consensus.signing import digest
from node.exits import UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batch import BatchFile, KycAttestation, to_attest, with_attestations
from node.secp256k1 import sign_digest
from node.tron.addresses import parse
from node.value_parsers import line

HEADING_CHARS_MAX: Final = 20
"""The length from which a line's first field is read as an address, possibly mistyped, and not a column heading."""


def parse_approved(text: str, name: str) -> dict[Address, str]:
    """Parse the list of recipients who passed KYC: per line, an address and a reference to the identity documents."""
    found = dict[Address, str]()
    has_heading = False
    for number, row in enumerate(text.splitlines(), 1):
        first, rest, *_ = *re.split(r"\s*[;,|]\s*|\s+", line(row), maxsplit=1), ""
        if not first.strip("\"'") or first.startswith(("#", "sep=")):
            continue
        if not found and not has_heading and len(first) < HEADING_CHARS_MAX:
            has_heading = True
            continue
        try:
            found[parse(first)] = rest.strip(" \"'")
        except UsageError as error:
            raise UsageError(f"line {number} of {name}: {error}") from error
    return found


def attest_payments(
    file: BatchFile, payouts: Payouts, seen: Mapping[Address, str], key: bytes, expires_s: int
) -> BatchFile:
    """Return the batch with an attestation for each approved account. Raises UsageError if it is already signed."""
    if file.approvals:
        raise UsageError(
            "these payments are already signed, and an attestation would change what was signed: send them, "
            "then prepare the payout period again for the remaining recipients"
        )
    words = {}
    for payment in file.batch.payments:
        if payment.is_worker and payment.account in seen:
            kyc = digest("kyc", file.network, payment.account + seen[payment.account].encode())
            message = to_attest(file.network, payouts, file.batch, payment, kyc, expires_s)
            words[payment.account] = KycAttestation(kyc, expires_s, sign_digest(key, message))
    return BatchFile(file.network, with_attestations(file.batch, words), ())
