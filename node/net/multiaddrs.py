"""The two supported kinds of multiaddr: onion services, and loopback ports for devnets.

    /onion3/‹56 base32›:‹port›       code 0x01bd as a varint ‖ 35 bytes of address ‖ port u16
    /ip4/127.0.0.1/tcp/‹port›        04 ‖ 7f000001 ‖ 06 ‖ port u16

All others are rejected, because they would need name resolution or a connection outside Tor.

Source: multiformats/multiaddr, protocols.csv.
"""

import re
from base64 import b32decode, b32encode
from typing import Final

_ONION: Final = re.compile(r"/onion3/([a-z2-7]{56}):([1-9][0-9]{0,4})")
_LOOPBACK: Final = re.compile(r"/ip4/127\.0\.0\.1/tcp/([1-9][0-9]{0,4})")
_ONION_HEAD: Final = b"\xbd\x03"
_LOOPBACK_HEAD: Final = bytes((4, 127, 0, 0, 1, 6))
_PORT_MAX: Final = 65_535


def encode_multiaddr(text: str) -> bytes:
    """Convert a multiaddr from text to binary. Raises ValueError for an unsupported kind."""
    if (match := _LOOPBACK.fullmatch(text)) and int(match[1]) <= _PORT_MAX:
        return _LOOPBACK_HEAD + int(match[1]).to_bytes(2, "big")
    if (match := _ONION.fullmatch(text)) and int(match[2]) <= _PORT_MAX:
        return _ONION_HEAD + b32decode(match[1].upper()) + int(match[2]).to_bytes(2, "big")
    raise ValueError(f"{text} is neither /onion3/ADDRESS:PORT nor /ip4/127.0.0.1/tcp/PORT")


def format_multiaddr(address: bytes) -> str:
    """Convert a multiaddr from binary to text. Raises ValueError for an unsupported kind."""
    port = int.from_bytes(address[-2:], "big")
    if port and address.startswith(_LOOPBACK_HEAD) and len(address) == len(_LOOPBACK_HEAD) + 2:
        return f"/ip4/127.0.0.1/tcp/{port}"
    if port and address.startswith(_ONION_HEAD) and len(address) == len(_ONION_HEAD) + 35 + 2:
        return f"/onion3/{b32encode(address[2:37]).decode().lower()}:{port}"
    raise ValueError("unsupported kind of multiaddr")
