"""Keys in a PKCS#11 token or hardware security module, which are generated there and never leave it.

Source: PKCS#11 2.40; SEC 2 names the curve secp256k1 1.3.132.0.10.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

import pkcs11
from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass, Session, SignMixin, Token, TokenFlag

from node.exits import UnavailableError, UsageError
from node.home.settings import Config
from node.wallet.passphrases import pin

SECP256K1: Final = bytes.fromhex("06052b8104000a")
LABEL: Final = "lucid"
"""The default label of a key."""
_ERROR_MESSAGES: Final[dict[type[pkcs11.PKCS11Error], str]] = {
    pkcs11.PinIncorrect: (
        "rejects the PIN. It locks after a few wrong attempts: check the PIN file before you try again"
    ),
    pkcs11.PinLenRange: "rejects the PIN, which is too short or too long: check the PIN file",
    pkcs11.PinLocked: (
        "is locked after too many wrong PINs: unlock it with the vendor's software and the security officer's PIN"
    ),
    pkcs11.PinExpired: "requires a new PIN first: change it with the vendor's software",
    pkcs11.UserPinNotInitialized: "has no user PIN yet: set one with the vendor's software",
    pkcs11.DeviceRemoved: "was unplugged: plug it in, and try again",
    pkcs11.TokenNotPresent: "was unplugged: plug it in, and try again",
    pkcs11.TokenWriteProtected: "is write-protected: create the key with the vendor's software",
    pkcs11.MechanismInvalid: "does not support the curve secp256k1: use another token",
    pkcs11.DomainParamsInvalid: "does not support the curve secp256k1: use another token",
    pkcs11.DeviceMemory: "is full: remove a key from it with the vendor's software",
    pkcs11.FunctionRejected: "or its user rejected the request: try again",
}


@dataclass(frozen=True, slots=True)
class TokenKey:
    """One key of an open token."""

    label: str
    public: bytes
    """The uncompressed public key: 4 ‖ x 32 ‖ y 32."""
    _private: SignMixin = field(repr=False)

    def sign(self, digest: bytes) -> bytes:
        """Sign a digest, and return r 32 ‖ s 32. The value s is not normalised."""
        signature = self._private.sign(digest, mechanism=Mechanism.ECDSA)
        assert isinstance(signature, bytes)
        return signature


def accounts(config: Config) -> dict[str, bytes]:
    """Return the public keys in the configured library's tokens, by TOKEN/KEY name. This needs no PIN.

    Raises UsageError, UnavailableError.
    """
    addresses = dict[str, bytes]()
    for token in _tokens(config.wallet_pkcs11):
        with _translating_errors(token.label), token.open() as session:
            addresses |= {f"{token.label}/{label}": public for label, _, public in sorted(_publics(session))}
    return addresses


@contextmanager
def token(config: Config, name: str, *, writes: bool = False) -> Iterator[Session]:
    """Open a session on a token. Raises UsageError if it is absent, and UnavailableError if it reports an error."""
    there = _tokens(config.wallet_pkcs11)
    named = [token for token in there if token.label == name]
    if len(named) != 1:
        others = ", ".join(sorted(token.label for token in there)) or "none"
        raise UsageError(
            f"found {len(named) or 'no'} tokens named {name!r} (available: {others}): plug in the right one, "
            "or name another"
        )
    word = pin(config.wallet_pin_file, f"the token {name}")
    with _translating_errors(name), named[0].open(rw=writes, user_pin=word) as session:
        yield session


def _tokens(library: str) -> list[Token]:
    if not os.path.isfile(library):
        missing = f"{library} does not exist" if library else "no PKCS#11 library is configured"
        raise UsageError(
            f"{missing}: set wallet.pkcs11 in config.toml to the path of the library that came with the token"
        )
    try:
        return list(pkcs11.lib(library).get_tokens(token_flags=TokenFlag.TOKEN_INITIALIZED))
    except pkcs11.PKCS11Error as error:
        raise UsageError(
            f"{library} is not a PKCS#11 library ({error}): set wallet.pkcs11 in config.toml to the path of the "
            "library that came with the token"
        ) from error


@contextmanager
def _translating_errors(name: str) -> Iterator[None]:
    """Translate a token's errors into UnavailableError with a readable message."""
    try:
        yield
    except pkcs11.PKCS11Error as error:
        why = _ERROR_MESSAGES.get(type(error), f"failed ({type(error).__name__}): reconnect it, and try again")
        raise UnavailableError(f"the token {name} {why}") from error


def _publics(session: Session) -> list[tuple[str, bytes, bytes]]:
    """Return the label, ID and public key of each secp256k1 key in a token."""
    wanted = {Attribute.CLASS: ObjectClass.PUBLIC_KEY, Attribute.KEY_TYPE: KeyType.EC, Attribute.EC_PARAMS: SECP256K1}
    return [  # some tokens leave out the octet string around a point
        (str(stored[Attribute.LABEL]), stored[Attribute.ID], bytes(stored[Attribute.EC_POINT][-65:]))
        for stored in session.get_objects(wanted)
    ]


def keys(session: Session) -> list[TokenKey]:
    """Return the keys of an open token that can sign for an account, sorted by label."""
    keys = []
    for label, name, public in _publics(session):
        for private in session.get_objects({Attribute.CLASS: ObjectClass.PRIVATE_KEY, Attribute.ID: name}):
            assert isinstance(private, SignMixin)
            keys.append(TokenKey(label, public, private))
    return sorted(keys, key=lambda key: key.label)


def generate_key(session: Session, label: str) -> TokenKey:
    """Generate a non-extractable signing key. Raises UsageError if the label is in use."""
    if any(key.label == label for key in keys(session)):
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
    return next(key for key in keys(session) if key.label == label)


def key(session: Session, label: str) -> TokenKey:
    """Return the key with a label, or the only key if the label is empty. Raises UsageError."""
    known = keys(session)
    named = [key for key in known if label in {key.label, ""}]
    if len(named) == 1:
        return named[0]
    if not known:
        raise UsageError(
            "the token has no key on the curve secp256k1: `lucid-node wallet keys new --in pkcs11:TOKEN` creates one"
        )
    raise UsageError(f"choose one of the token's keys, as pkcs11:TOKEN/NAME: {', '.join(key.label for key in known)}")
