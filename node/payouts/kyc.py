"""The compliance key's word for a batch's payments: of whom papers were seen. Their hash goes to the chain, the papers stay."""

import re
from collections.abc import Mapping
from typing import Final

from consensus.ids import Address
from consensus.signing import digest
from node.exits import UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batch import BatchFile, ComplianceWord, attested, to_attest
from node.secp256k1 import sign_digest
from node.tron.addresses import parse
from node.value_parsers import line

HEADING_CHARS_MAX: Final = 20
"""A longer first word is no column's name: it is an address, perhaps with a slip."""


def people(text: str, name: str) -> dict[Address, str]:
    """Whose papers were seen, and which: a line for each with his address, and what the compliance officer calls them."""
    found, has_heading = dict[Address, str](), False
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


def vouched(file: BatchFile, payouts: Payouts, seen: Mapping[Address, str], key: bytes, expires_s: int) -> BatchFile:
    """The batch with the word of the compliance key for everybody who was seen; raises Usage for one that is signed."""
    if file.approvals:
        raise UsageError(
            "these payments are signed already, and an attestation would change what was signed: have them sent, and the MONTH "
            "prepared again for those who are left"
        )
    words = {}
    for one in file.batch.payments:
        if one.is_worker and one.account in seen:
            kyc = digest("kyc", file.network, one.account + seen[one.account].encode())
            said = to_attest(file.network, payouts, file.batch, one, kyc, expires_s)
            words[one.account] = ComplianceWord(kyc, expires_s, sign_digest(key, said))
    return BatchFile(file.network, attested(file.batch, words), ())
