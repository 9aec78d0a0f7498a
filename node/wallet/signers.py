"""Signers of TRON transactions, each named by a specifier: `vault`, `pkcs11:TOKEN/KEY` or `ledger`.

    signature = r 32 ‖ s 32 ‖ v 1, over the SHA-256 of a transaction's raw data; s is the low value, and v is 0 or 1

A signer signs any data that it is given. The caller must parse the transaction and show it to the user first
(node/tron/transactions).
"""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Protocol

from consensus.encoding import MalformedError
from consensus.ids import Address, keccak256
from node.ethereum.secp256k1 import HALF_ORDER, address_of, sign_digest, signer_of_digest
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.text.value_parsers import line
from node.tron.addresses import format_address, parse
from node.tron.transactions import message_digest, txid
from node.wallet.ledger_device import hides_arguments, ledger
from node.wallet.passphrases import unlock


class TronSigner(Protocol):
    """An account together with access to its key."""

    @property
    def address(self) -> Address:
        """The account's address, which is the same on the network's chain and on TRON."""
        ...

    def sign(self, raw: bytes) -> bytes:
        """Sign a transaction's raw data. A device asks its user to confirm first.

        Raises CheckFailedError if the user rejects it, and UnavailableError.
        """
        ...

    def sign_message(self, message: bytes) -> bytes:
        """Sign a message, such as a KYC attestation, in the format of TRON's wallets. Raises like `sign`."""
        ...


@dataclass(frozen=True, slots=True)
class VaultSigner:
    """A signer whose key comes from the vault and is held in memory."""

    key: bytes = field(repr=False)

    @property
    def address(self) -> Address:
        """The account of the key."""
        return address_of(self.key)

    def sign(self, raw: bytes) -> bytes:
        """Sign deterministically, as RFC 6979 specifies."""
        return sign_digest(self.key, txid(raw))

    def sign_message(self, message: bytes) -> bytes:
        """Sign a message deterministically."""
        return sign_digest(self.key, message_digest(message))


@dataclass(frozen=True, slots=True)
class DeviceSigner:
    """A signer whose key never leaves its device."""

    public: bytes
    """The uncompressed public key: 4 ‖ x 32 ‖ y 32."""
    ask: Callable[[bytes], bytes] = field(repr=False)
    """The function that signs raw data on the device and returns r 32 ‖ s 32, not necessarily normalised."""
    ask_message: Callable[[bytes], bytes] = field(default=bytes, repr=False)
    """The same for a message. The default gives no valid signature."""

    @property
    def address(self) -> Address:
        """The account of the key."""
        return Address(keccak256(self.public[1:])[12:])

    def sign(self, raw: bytes) -> bytes:
        """Sign on the device and normalise the signature for TRON. Raises UnavailableError if it does not verify."""
        return self._normalise(txid(raw), self.ask(raw))

    def sign_message(self, message: bytes) -> bytes:
        """Sign a message on the device. Raises UnavailableError if the signature does not verify."""
        return self._normalise(message_digest(message), self.ask_message(message))

    def _normalise(self, digest: bytes, device_signature: bytes) -> bytes:
        s = int.from_bytes(device_signature[32:64], "big")
        low = min(s, 2 * HALF_ORDER + 1 - s)
        for v in (0, 1):
            with suppress(MalformedError, OverflowError):
                signature = device_signature[:32] + low.to_bytes(32, "big") + bytes([v])
                if signer_of_digest(digest, signature) == self.address:
                    return signature
        raise UnavailableError("the device signed different data or used another key: its signature was discarded")


def sign_all(key: TronSigner, raws: Sequence[bytes], progress: Callable[[int], None]) -> tuple[bytes, ...]:
    """Sign each transaction, and return the signatures in the same order.

    The longest is signed first, so that a device rejects an oversized one before the user has confirmed any.
    """
    signatures = dict[int, bytes]()
    for at in sorted(range(len(raws)), key=lambda at: -len(raws[at])):
        signatures[at] = key.sign(raws[at])
        progress(len(signatures))
    return tuple([signatures[at] for at in range(len(raws))])


def select_account(held: Iterable[Address], wanted: Collection[Address]) -> Address:
    """Return the vault's account that is in `wanted`, or else the current one.

    After a key rotation, the treasury may still list a former account as a signer, so that account may be needed.
    """
    first, *former = held
    return next((address for address in (first, *former) if address in wanted), first)


def parse_signer(spec: str) -> tuple[str, str]:
    """Split a signer name such as `pkcs11:TOKEN/KEY` into its kind (`pkcs11`) and the rest."""
    kind, _, name = line(spec).partition(":")
    return kind.strip().lower(), name.strip()


def device_notice(spec: str, raws: Iterable[bytes]) -> str | None:
    """Return what the user must know about a device's display before signing these transactions with it, or None."""
    kind, _ = parse_signer(spec)
    if kind == "ledger-blind":
        return "The Ledger shows only each transaction's ID. Compare it with the one shown here."
    if kind == "ledger" and any(map(hides_arguments, raws)):
        return (
            "For a contract other than Tether's USDT, the Ledger shows neither recipient nor amount, only the contract "
            "and the function's selector. Review them here."
        )
    return None


@dataclass(frozen=True, slots=True)
class SignerChoice:
    """The key to sign with: its specifier, and the file with the vault's passphrase (default: prompt)."""

    spec: str = "vault"
    passphrase_file: str | None = None


@contextmanager
def signer(
    home: Home, spec: str = "vault", passphrase_file: str | None = None, wanted: Collection[Address] = ()
) -> Iterator[TronSigner]:
    """Open the signer that a specifier names. Raises UsageError for an invalid specifier, and UnavailableError.

    If the vault's account was rotated, an account in `wanted` is preferred.
    """
    kind, name = parse_signer(spec)
    if kind == "vault":
        secrets = unlock(home, passphrase_file)
        held = secrets.accounts
        account = parse(name) if name else select_account(held, wanted)
        if account not in held:
            raise UsageError(
                f"the vault has no key for {format_address(account)}, only for {', '.join(map(format_address, held))}"
            )
        yield VaultSigner(held[account])
    elif kind == "pkcs11" and name:
        from node.wallet import pkcs11_token  # load the PKCS#11 bindings only when a token is used

        token, _, label = name.partition("/")
        with pkcs11_token.token(home.config(), token) as session:
            key = pkcs11_token.key(session, label)
            yield DeviceSigner(key.public, lambda raw: key.sign(txid(raw)), lambda text: key.sign(message_digest(text)))
    elif kind in {"ledger", "ledger-blind"} and re.fullmatch("[0-9]{0,9}", name):
        with ledger(home.config().wallet_ledger, int(name or 0)) as device:
            yield DeviceSigner(
                device.public, device.sign if kind == "ledger" else device.sign_blindly, device.sign_message
            )
    elif kind == "trezor":
        # trezor-firmware 2.12.5, messages-tron.proto: TronRawContract has no Permission_id, and the device rebuilds the
        # transaction from the fields that it knows, so it would sign other bytes.
        raise UsageError(
            "a Trezor cannot sign for the treasury, because its firmware (as of 2.12.4) leaves out TRON's multisig "
            "permission: use `vault`, `pkcs11:TOKEN/KEY` or `ledger`"
        )
    else:
        raise UsageError(
            f"{spec!r} names no signer: use `vault` for this node's account, `vault:T…` for a former account, "
            "`pkcs11:TOKEN/KEY` for a key in a token, `ledger` for the first account of a Ledger, "
            "or `ledger:1` for its second"
        )


def list_signers(home: Home, kind: str, passphrase_file: str | None) -> Iterator[tuple[str, Address]]:
    """Yield the specifier and account of each key of a kind: vault, pkcs11 or ledger. Raises CommandError."""
    if kind == "pkcs11":
        from node.wallet import pkcs11_token

        accounts = pkcs11_token.accounts(home.config())
        if not accounts:
            raise UnavailableError(
                "no PKCS#11 token has a key that is visible without its PIN: "
                "`lucid-node wallet keys new --in pkcs11:TOKEN` creates one"
            )
        for name, public in accounts.items():
            yield f"pkcs11:{name}", DeviceSigner(public, bytes).address
    elif kind == "vault":
        secrets = unlock(home, passphrase_file)
        yield kind, secrets.address
        for key in secrets.former:
            yield f"vault:{format_address(address_of(key))}", address_of(key)
    else:
        with signer(home, kind) as device:
            yield kind, device.address


def create_token_key(home: Home, spec: str) -> tuple[str, Address]:
    """Generate a non-exportable key in a PKCS#11 token, and return its specifier and account."""
    from node.wallet import pkcs11_token

    kind, name = parse_signer(spec)
    token, _, label = name.partition("/")
    if kind != "pkcs11" or not token:
        raise UsageError(f"{spec} does not name a PKCS#11 token: write pkcs11:TOKEN or pkcs11:TOKEN/KEY")
    with pkcs11_token.token(home.config(), token, writes=True) as session:
        key = pkcs11_token.generate_key(session, label or pkcs11_token.LABEL)
    return f"pkcs11:{token}/{key.label}", DeviceSigner(key.public, bytes).address
