"""A key in a PKCS#11 token or hardware security module: made there, and never seen outside.

Source: PKCS#11 2.40; SEC 2 names the curve secp256k1 1.3.132.0.10.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

import pkcs11
from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass, Session, SignMixin, Token, TokenFlag

from node.config import Home
from node.exits import UnavailableError, UsageError
from node.wallet.passphrases import pin

SECP256K1: Final = bytes.fromhex("06052b8104000a")
LABEL: Final = "lucid"
"""What a key is called that is given no name."""
_SAID: Final[dict[type[pkcs11.PKCS11Error], str]] = {
    pkcs11.PinIncorrect: "refuses the PIN. After a few wrong ones it locks itself: look into its file before you try again",
    pkcs11.PinLenRange: "refuses the PIN, which is too short or too long: look into its file",
    pkcs11.PinLocked: "has locked itself after too many wrong PINs: its makers' program unlocks it with the security officer's PIN",
    pkcs11.PinExpired: "wants a PIN of your own first: its makers' program changes it",
    pkcs11.UserPinNotInitialized: "has no user PIN yet: its makers' program sets one",
    pkcs11.DeviceRemoved: "was pulled out: plug it in, and try again",
    pkcs11.TokenNotPresent: "was pulled out: plug it in, and try again",
    pkcs11.TokenWriteProtected: "cannot be written: make the key with its makers' program",
    pkcs11.MechanismInvalid: "has no keys on the curve secp256k1: take another token",
    pkcs11.DomainParamsInvalid: "has no keys on the curve secp256k1: take another token",
    pkcs11.DeviceMemory: "is full: remove a key from it with its makers' program",
    pkcs11.FunctionRejected: "refused, or its owner did: try again",
}


@dataclass(frozen=True, slots=True)
class TokenKey:
    """One key of an open token."""

    label: str
    public: bytes
    """4 ‖ x 32 ‖ y 32."""
    _private: SignMixin = field(repr=False)

    def sign(self, digest: bytes) -> bytes:
        """The halves r 32 ‖ s 32, of which s may be either of its two values."""
        signature = self._private.sign(digest, mechanism=Mechanism.ECDSA)
        assert isinstance(signature, bytes)
        return signature


def accounts(home: Home) -> dict[str, bytes]:
    """The public key behind each name, TOKEN/KEY, in the tokens that the settings lead to; takes no PIN. Raises Usage, Unavailable."""
    found = dict[str, bytes]()
    for one in _tokens(home):
        with _said(one.label), one.open() as session:
            found |= {f"{one.label}/{label}": public for label, _, public in sorted(_publics(session))}
    return found


@contextmanager
def token(home: Home, name: str, *, writes: bool = False) -> Iterator[Session]:
    """A token that the settings of a home lead to, open; raises Usage for one that is not there, Unavailable with what it says."""
    there = _tokens(home)
    named = [one for one in there if one.label == name]
    if len(named) != 1:
        others = ", ".join(sorted(one.label for one in there)) or "none"
        raise UsageError(
            f"there is {len(named) or 'no'} token {name!r} among these: {others}. Plug in the one, or name another"
        )
    word = pin(home.config().wallet_pin_file, f"the token {name}")
    with _said(name), named[0].open(rw=writes, user_pin=word) as session:
        yield session


def _tokens(home: Home) -> list[Token]:
    library = home.config().wallet_pkcs11
    if not os.path.isfile(library):
        missing = f"{library} is not there" if library else "no library for tokens is named"
        raise UsageError(f"{missing}: wallet.pkcs11 in config.toml is the path of the one that came with the token")
    try:
        return list(pkcs11.lib(library).get_tokens(token_flags=TokenFlag.TOKEN_INITIALIZED))
    except pkcs11.PKCS11Error as error:
        raise UsageError(
            f"{library} is no library for tokens ({error}): wallet.pkcs11 in config.toml is the path of the one that came with yours"
        ) from error


@contextmanager
def _said(name: str) -> Iterator[None]:
    """What a token refuses, in a sentence."""
    try:
        yield
    except pkcs11.PKCS11Error as error:
        why = _SAID.get(type(error), f"failed ({type(error).__name__}): plug it in anew, and try again")
        raise UnavailableError(f"the token {name} {why}") from error


def _publics(session: Session) -> list[tuple[str, bytes, bytes]]:
    """Of each key on the curve its label, its id in the token, and its public half."""
    wanted = {Attribute.CLASS: ObjectClass.PUBLIC_KEY, Attribute.KEY_TYPE: KeyType.EC, Attribute.EC_PARAMS: SECP256K1}
    return [  # some tokens leave out the octet string around a point
        (str(one[Attribute.LABEL]), one[Attribute.ID], bytes(one[Attribute.EC_POINT][-65:]))
        for one in session.get_objects(wanted)
    ]


def keys(session: Session) -> list[TokenKey]:
    """The keys of an open token that can sign for an account, by their labels."""
    found = []
    for label, name, public in _publics(session):
        for private in session.get_objects({Attribute.CLASS: ObjectClass.PRIVATE_KEY, Attribute.ID: name}):
            assert isinstance(private, SignMixin)
            found.append(TokenKey(label, public, private))
    return sorted(found, key=lambda one: one.label)


def make(session: Session, label: str) -> TokenKey:
    """A new key that can sign and never leave the token; raises Usage where it has one of that name."""
    if any(one.label == label for one in keys(session)):
        raise UsageError(f"the token has a key {label!r} already: name another, as pkcs11:TOKEN/NAME")
    curve = session.create_domain_parameters(KeyType.EC, {Attribute.EC_PARAMS: SECP256K1}, local=True)
    curve.generate_keypair(
        id=os.urandom(8),
        label=label,
        store=True,
        capabilities=MechanismFlag.SIGN | MechanismFlag.VERIFY,
        public_template={Attribute.PRIVATE: False},  # so that it is listed without a PIN
        private_template={Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False},
    )
    return next(one for one in keys(session) if one.label == label)


def key(session: Session, label: str) -> TokenKey:
    """The key of that label, or the only one where none is named; raises Usage."""
    found = keys(session)
    named = [one for one in found if label in {one.label, ""}]
    if len(named) == 1:
        return named[0]
    if not found:
        raise UsageError(
            "the token has no key on the curve secp256k1: `lucid-node wallet keys new --in pkcs11:TOKEN` makes one"
        )
    raise UsageError(f"say which key of the token, as pkcs11:TOKEN/NAME: {', '.join(one.label for one in found)}")
