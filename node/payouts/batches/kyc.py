"""KYC attestations by the compliance key. Only a hash goes on chain; the identity documents stay with the officer."""

from collections.abc import Mapping

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Network
from consensus.signing import digest
from node.ethereum.secp256k1 import signer_of_digest
from node.exits import CheckFailedError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import BatchFile, KycAttestation, message_to_attest, to_attest, with_attestations
from node.payouts.batches.kyc_list import KycList
from node.tron.addresses import format_address
from node.wallet.signers import TronSigner, VaultSigner


def check_not_withdrawn(file: BatchFile, kyc: KycList) -> None:
    """Raise CheckFailedError if the batch already has an attestation for an account that the list does not approve."""
    for payment in file.batch.payments:
        if payment.attestation is not None and payment.account in kyc.withheld:
            raise CheckFailedError(
                f"{format_address(payment.account)} is already attested in this batch, but "
                f"{kyc.withheld[payment.account]}: tell the signers not to sign it, and prepare the period again"
            )


def check_unsigned(file: BatchFile) -> None:
    """Raise UsageError if it is too late to attest a batch."""
    if file.approvals:
        raise UsageError(
            "these payments are already signed, and an attestation would change what was signed: once they are "
            "sent, prepare the payout period again for the remaining recipients"
        )


def approved_in(file: BatchFile, kyc: KycList) -> dict[Address, str]:
    """Return the references of the batch's node operators whom a list approves."""
    operators = (payment.account for payment in file.batch.payments if payment.is_worker)
    return {account: kyc.approved[account] for account in operators if account in kyc.approved}


def kyc_hash(network: Network, account: Address, reference: str) -> Digest:
    """Return the hash of a reference. Anyone can compute it from a guess, so it must pass `conceal` first."""
    return digest("kyc", network, account + reference.encode())


def conceal(network: Network, secret: bytes, plain: Digest) -> Digest:
    """Return what stands for a reference on the chain. `secret` is the vault's `kyc_secret`."""
    return digest("kyc concealed", network, secret + plain)


def is_attested_by(key: Address, signed: Digest, signature: bytes) -> bool:
    """Return whether an attestation's signature is that of a key."""
    try:
        return signer_of_digest(signed, signature) == key
    except MalformedError:
        return False


def attest_payments(
    file: BatchFile, payouts: Payouts, hashes: Mapping[Address, Digest], key: TronSigner | bytes, expires_s: int
) -> BatchFile:
    """Return the batch with an attestation for each account that has a hash. Raises UsageError if it is signed.

    An attestation that serves as well is kept, so that attesting twice does not give the signers two batches.
    """
    check_unsigned(file)
    signer = VaultSigner(key) if isinstance(key, bytes) else key
    attestations = {}
    for payment in file.batch.payments:
        if not payment.is_worker or (kyc := hashes.get(payment.account)) is None:
            continue
        if (old := payment.attestation) and old.kyc == kyc and old.expires_s * 1000 >= file.batch.expires:
            signed = to_attest(file.network, payouts, file.batch, payment, kyc, old.expires_s)
            if is_attested_by(signer.address, signed, old.signature):
                continue
        message = message_to_attest(file.network, payouts, file.batch, payment, kyc, expires_s)
        attestations[payment.account] = KycAttestation(kyc, expires_s, signer.sign_message(message))
    return BatchFile(file.network, with_attestations(file.batch, attestations), ())
