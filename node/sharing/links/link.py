"""Links: the address at which a guest opens a shared desktop with a browser or with `connect`, without a network.

    http://ONION.onion/#FRAGMENT          FRAGMENT = base32 of secret 16 ‖ the first 16 bytes of the owner's key
    http://ONION.onion/access#FRAGMENT    FRAGMENT = base32 of a device's secret 32, for unattended access

Browsers do not send the fragment, so a program that previews the link cannot use it up.
"""

import re
from base64 import b32decode, b32encode
from dataclasses import dataclass, field
from typing import Final

from node.exits import ErrorId, UsageError
from node.text.pasted_text import clean, splits_word
from node.tor.onion import BadOnionError, Onion, parse_onion

PORT: Final = 80
SECRET_BYTES: Final = 16
FINGERPRINT_BYTES: Final = 16
ACCESS_PATH: Final = "/access"
_LINK: Final = re.compile(r"([a-z2-7]{56})\.onion(?::80)?(/access)?/?(?:\?[^#]*)?#([a-z2-7]{52})")
"""The viewer has the same grammar, in page/src/link/address.ts."""


@dataclass(frozen=True, slots=True)
class Link:
    """The gateway's address, the secret that admits one guest, and the start of the owner's key."""

    address: str
    secret: bytes = field(repr=False)
    fingerprint: bytes
    path: str = field(default="", repr=False)
    """What precedes the gateway's paths, if it is behind the address of unattended access."""

    @property
    def onion(self) -> Onion:
        """The onion service that the address names."""
        return parse_onion(self.address)

    def text(self) -> str:
        """Return the link as a URL."""
        return f"http://{self.address}/#{_fragment(self.secret + self.fingerprint)}"


@dataclass(frozen=True, slots=True)
class DeviceLink:
    """A machine's permanent address, and the secret that names one device. It says nothing about the owner."""

    address: str
    secret: bytes = field(repr=False)
    client_key: bytes = field(default=b"", repr=False)
    """The secret for onion client authorisation, if the address requires one. It is no part of the URL."""

    @property
    def onion(self) -> Onion:
        """The onion service that the address names."""
        return parse_onion(self.address)

    def text(self) -> str:
        """Return the link as a URL."""
        return f"http://{self.address}{ACCESS_PATH}#{_fragment(self.secret)}"


def _fragment(data: bytes) -> str:
    return b32encode(data).decode().rstrip("=").lower()


def is_link(text: str) -> bool:
    """Return whether a text is meant to be a link, and not an invitation."""
    return ".onion" in clean(text) or clean(text).startswith("http")


def read_link(text: str) -> Link | DeviceLink:
    """Find the link in a text. Raises UsageError."""
    match = _LINK.search(clean(text))
    # The secret has no checksum, so only its end shows that the next words have filled it up: 32 bytes end in a or q.
    if match is None or match[3][-1] not in "aq" or splits_word(text, match.end()):
        raise UsageError(
            "this is not a complete link: copy all of it, including the 52 characters after #",
            ErrorId.INVITATION_INVALID,
        )
    try:
        onion = parse_onion(match[1])
    except BadOnionError:
        raise UsageError(
            "the link's onion address contains a typo: copy the link again", ErrorId.INVITATION_INVALID
        ) from None
    fragment = b32decode(match[3].upper() + "====")
    if match[2]:
        return DeviceLink(f"{onion}.onion", fragment)
    return Link(f"{onion}.onion", fragment[:SECRET_BYTES], fragment[SECRET_BYTES:])
