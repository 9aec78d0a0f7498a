"""Who signs what an account does on TRON. Each signer has a word for a name: `vault`, `pkcs11:TOKEN/KEY`, `ledger`.

signature = r 32 ‖ s 32 ‖ v 1, over the SHA-256 of a transaction's raw data; s is the lower of its two values, v is 0 or 1

A signer signs what it is given: whoever asks has read the data and shown it to the owner (node/tron/transactions).
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Protocol

from consensus.encoding import MalformedError
from consensus.ids import Address, keccak256
from node.config import Home
from node.exits import UnavailableError, UsageError
from node.secp256k1 import HALF_ORDER, address_of, sign_digest
from node.tron.addresses import parse, written
from node.tron.transactions import signer_of, txid
from node.value_parsers import line
from node.wallet.ledger_device import ledger
from node.wallet.passphrases import unlock


class TronSigner(Protocol):
    """One account, and whatever holds its key."""

    @property
    def address(self) -> Address:
        """The account, the same on the network's chain and on TRON."""
        ...

    def sign(self, raw: bytes) -> bytes:
        """The signature of a transaction's raw data; a device asks its owner first. Raises Refuted where he says no, Unavailable."""
        ...


@dataclass(frozen=True, slots=True)
class VaultSigner:
    """A key in this process's memory, as the vault holds it."""

    key: bytes = field(repr=False)

    @property
    def address(self) -> Address:
        """The account of the key."""
        return address_of(self.key)

    def sign(self, raw: bytes) -> bytes:
        """Sign as RFC 6979 does: the same data has the same signature."""
        return sign_digest(self.key, txid(raw))


@dataclass(frozen=True, slots=True)
class DeviceSigner:
    """A key that never leaves its device."""

    public: bytes
    """4 ‖ x 32 ‖ y 32."""
    ask: Callable[[bytes], bytes] = field(repr=False)
    """Has the device sign raw data: r 32 ‖ s 32, in whichever form."""

    @property
    def address(self) -> Address:
        """The account of the key."""
        return Address(keccak256(self.public[1:])[12:])

    def sign(self, raw: bytes) -> bytes:
        """What the device signs, in the one form that TRON takes; Unavailable for a signature by another key."""
        said = self.ask(raw)
        s = int.from_bytes(said[32:64], "big")
        low = min(s, 2 * HALF_ORDER + 1 - s)
        for v in (0, 1):
            with suppress(MalformedError, OverflowError):
                signature = said[:32] + low.to_bytes(32, "big") + bytes([v])
                if signer_of(raw, signature) == self.address:
                    return signature
        raise UnavailableError("the device signed something else, or with another key: its signature was thrown away")


def sign_all(key: TronSigner, raws: Sequence[bytes], tell: Callable[[int], None]) -> tuple[bytes, ...]:
    """A signature for each, in their order. What is too long for a device it refuses before its owner has pressed anything."""
    signatures = dict[int, bytes]()
    for at in sorted(range(len(raws)), key=lambda at: -len(raws[at])):
        signatures[at] = key.sign(raws[at])
        tell(len(signatures))
    return tuple([signatures[at] for at in range(len(raws))])


def suited(held: Iterable[Address], wanted: Collection[Address]) -> Address:
    """Of a vault's accounts the one that is wanted, since a role stays with its account after a rotation; else that of now."""
    first, *former = held
    return next((one for one in (first, *former) if one in wanted), first)


def named(spec: str) -> tuple[str, str]:
    """The kind of a signer and its name there, as people write them."""
    kind, _, name = line(spec).partition(":")
    return kind.strip().lower(), name.strip()


@contextmanager
def signer(
    home: Home, spec: str = "vault", passphrase_file: str | None = None, wanted: Collection[Address] = ()
) -> Iterator[TronSigner]:
    """The signer of that name, as long as it is needed; raises Usage for a name that says nothing, Unavailable.

    Of a vault whose account was replaced it is the one that is wanted.
    """
    kind, name = named(spec)
    if kind == "vault":
        secrets = unlock(home, passphrase_file)
        held = secrets.accounts
        account = parse(name) if name else suited(held, wanted)
        if account not in held:
            raise UsageError(f"the vault has no key of {written(account)}, but of {', '.join(map(written, held))}")
        yield VaultSigner(held[account])
    elif kind == "pkcs11" and name:
        from node.wallet import pkcs11_token  # its library is loaded where there is a token

        place, _, label = name.partition("/")
        with pkcs11_token.token(home, place) as session:
            key = pkcs11_token.key(session, label)
            yield DeviceSigner(key.public, lambda raw: key.sign(txid(raw)))
    elif kind in {"ledger", "ledger-blind"} and (name or "0").isdecimal():
        with ledger(home.config().wallet_ledger, int(name or 0)) as device:
            yield DeviceSigner(device.public, device.sign if kind == "ledger" else device.sign_blindly)
    else:
        raise UsageError(
            f"{spec!r} names no signer: `vault` is the key of this home's account, `vault:T…` that of a former one, `pkcs11:TOKEN/KEY` one in a token, "
            "`ledger` the first account of a Ledger, `ledger:1` its second"
        )
