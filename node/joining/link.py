"""Invitation links: a network's ID and the addresses of up to three members, from which its file can be fetched.

    "lucid-join:" ‖ base32 of  length 1 ‖ transport 1 ‖ the first 20 bytes of the network ID ‖ members ‖ checksum 4
    member over Tor            the onion service's public key 32 ‖ port u16
    member over loopback       port u16
    then, optionally           "zq7" ‖ base32 of  epoch u32 ‖ height u32 ‖ 18 bytes of a final block ID ‖ checksum 4

The length counts all bytes, so text that follows the link in an email is ignored, as the final block is by releases
up to 0.4.0. A checksum is the start of the BLAKE3 hash of the bytes before it. The format cannot express a host name
or an IP address.

The link does not embed the network file, which would make it three times as long and could be an outdated revision.
"""

import struct
from base64 import b32decode, b32encode
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from blake3 import blake3

from consensus.history.trusted_block import TrustedBlock
from node.exits import ErrorId, UsageError
from node.net import loopback
from node.network_spec.network_file import QR_PREFIX, Carrier
from node.text.pasted_text import find_code, has_prefix
from node.tor.onion import BadOnionError, address_of
from node.tor.transport import multiaddr, parse_multiaddr

PREFIX: Final = "lucid-join:"
NETWORK_BYTES: Final = 20
MEMBERS_MAX: Final = 3
_CHECKSUM_BYTES: Final = 4
_MEMBER_BYTES: Final[dict[int, int]] = {Carrier.TOR: 34, Carrier.LOOPBACK: 2}
_FINAL_MARK: Final = "zq7"
_FINAL: Final = struct.Struct("!II18s")
_FINAL_LETTERS: Final = 48
_TYPO: Final = "the invitation contains a typo (its checksum does not match): copy it again"


@dataclass(frozen=True, slots=True)
class JoinLink:
    """An invitation to a network. It is not a secret, and it grants no vote."""

    network: bytes
    """The start of the network ID."""
    carrier: Carrier
    addresses: tuple[bytes, ...]
    """The members' binary multiaddrs, starting with the inviter's."""
    final: TrustedBlock | None = None
    """A recent final block, which the new member's chain must contain."""

    def text(self) -> str:
        """Return the link."""
        members = b"".join(_pack_member(address, self.carrier) for address in self.addresses)
        body = bytes([self.carrier]) + self.network + members
        data = bytes([1 + len(body) + _CHECKSUM_BYTES]) + body
        if self.final is None:
            return PREFIX + _encode(data)
        final = _FINAL.pack(self.final.epoch, self.final.height, self.final.block)
        return PREFIX + _encode(data) + _FINAL_MARK + _encode(final)


def has_link(text: str) -> bool:
    """Return whether a text contains the start of an invitation link, or is one without its prefix."""
    return _letters(text) is not None


def is_wrapped_link(words: Sequence[str]) -> bool:
    """Return whether several words are the pieces of one link, as when a wrapped link is pasted without quotes."""
    try:
        return read_link("".join(words[:-1])) != read_link("".join(words))  # or it ends before the last word
    except UsageError:
        return has_link("".join(words))


def _letters(text: str) -> str | None:
    """Return the text after the prefix. A double click selects a link without its prefix, so that may be missing."""
    letters = find_code(PREFIX, text)
    if letters is None or has_prefix(PREFIX, text):
        return letters
    return letters if b32decode(letters[:8].upper())[1] in _MEMBER_BYTES else None


def pasted_network(text: str) -> bytes:
    """Return a pasted link, or the text of a network's QR code, as the contents of a file. Raises UsageError."""
    return text.encode(errors="replace") if has_prefix(QR_PREFIX, text) else read_link(text).text().encode()


def read_link(text: str) -> JoinLink:
    """Parse the first link in a text, even if an email wrapped or quoted it. Raises UsageError."""
    letters = _letters(text)
    if letters is None:
        raise UsageError(
            f"this is not an invitation to a network: copy all of it, starting with {PREFIX}",
            ErrorId.INVITATION_INVALID,
        )
    data = _decode(letters)
    members = data[2 + NETWORK_BYTES :]
    step = _MEMBER_BYTES.get(data[1], 0)
    if not step or len(members) % step or not 1 <= len(members) // step <= MEMBERS_MAX:
        raise UsageError("this version of lucid-node cannot read the invitation: update it, or ask for a network file")
    carrier = Carrier(data[1])
    addresses = tuple(_unpack_member(members[at : at + step], carrier) for at in range(0, len(members), step))
    return JoinLink(data[2 : 2 + NETWORK_BYTES], carrier, addresses, _read_final(letters[len(_encode(data)) :]))


def _read_final(letters: str) -> TrustedBlock | None:
    """Return the final block after a link's members, unless other text follows them. Raises UsageError."""
    with suppress(ValueError):
        data = b32decode(letters[len(_FINAL_MARK) :][:_FINAL_LETTERS].upper())
        if data[_FINAL.size :] == _checksum(data[: _FINAL.size]):
            return TrustedBlock(*_FINAL.unpack_from(data))
    if letters.startswith(_FINAL_MARK):
        raise UsageError(
            "the end of the invitation is incomplete or has a typo: copy it again", ErrorId.INVITATION_INVALID
        )
    return None


def _encode(data: bytes) -> str:
    return b32encode(data + _checksum(data)).decode().rstrip("=").lower()


def _decode(letters: str) -> bytes:
    """Return a link's bytes without the checksum, after verifying it. Raises UsageError."""
    try:
        length = b32decode(letters[:8].upper().ljust(8, "A"))[0]
        expected = -(-8 * length // 5)
        if len(letters) < max(expected, 8):
            raise UsageError(
                "the invitation is incomplete (characters are missing): copy all of it, "
                "and put it in quotation marks if it is wrapped over several lines",
                ErrorId.INVITATION_INVALID,
            )
        data = b32decode(letters[:expected].upper() + "=" * (-expected % 8))
    except ValueError:
        raise UsageError(_TYPO, ErrorId.INVITATION_INVALID) from None
    body = data[:-_CHECKSUM_BYTES]
    if len(body) < 2 or data[-_CHECKSUM_BYTES:] != _checksum(body):
        raise UsageError(_TYPO, ErrorId.INVITATION_INVALID)
    return body


def _pack_member(address: bytes, carrier: Carrier) -> bytes:
    port = address[-2:]
    return address[2:34] + port if carrier is Carrier.TOR else port


def _unpack_member(member: bytes, carrier: Carrier) -> bytes:
    if port := int.from_bytes(member[-2:], "big"):
        with suppress(BadOnionError):
            return multiaddr(address_of(member[:-2]), port) if carrier is Carrier.TOR else loopback.address(port)
    raise UsageError("the invitation contains an invalid address: ask a member for a new one")


def is_usable(address: bytes, carrier: Carrier) -> bool:
    """Return whether a binary multiaddr is valid on a network with this transport."""
    return parse_multiaddr(address) is not None if carrier is Carrier.TOR else loopback.Loopback().handles(address)


def _checksum(data: bytes) -> bytes:
    return blake3(data).digest(_CHECKSUM_BYTES)
