"""Invitations: the text that the owner gives to a guest, with everything needed to connect to a desktop.

    "lucid-visit:" ‖ base32 of CBOR {host, addresses, session, secret 16, expires ms}

The first node that presents an invitation becomes the guest, and can reconnect with it while the session lasts. No
other node can use it.
"""

from base64 import b32encode
from dataclasses import dataclass, field
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId, SessionId
from consensus.records import Most, Size, pack, unpack
from node.exits import ErrorId, UsageError
from node.text.pasted_text import decode_code

PREFIX: Final = "lucid-visit:"
TEXT_CHARACTERS_MAX: Final = 4_096
MESSAGE_BYTES_MAX: Final = 1 << 20
"""The size limit of a file that contains a link or an invitation, such as a saved email."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """The address of a shared desktop, and the secret that admits a guest."""

    VERSION: ClassVar = 1
    host: Annotated[NodeId, Size(32)]
    addresses: Annotated[tuple[Annotated[bytes, Most(256)], ...], Most(4)]
    session: Annotated[SessionId, Size(32)]
    secret: Annotated[bytes, Size(16)] = field(repr=False)
    expires: Millis

    def text(self) -> str:
        """Encode the invitation as text."""
        return PREFIX + b32encode(pack(self)).decode().rstrip("=").lower()


def read(text: str) -> Invitation:
    """Find the invitation in a pasted text. Raises UsageError if there is none."""
    try:
        return unpack(Invitation, decode_code(PREFIX, text, TEXT_CHARACTERS_MAX))
    except MalformedError:
        raise UsageError(
            f"this is not a complete invitation: copy all of it, starting with {PREFIX}, "
            "as `lucid-node share` prints it",
            ErrorId.INVITATION_INVALID,
        ) from None
