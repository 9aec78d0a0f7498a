"""An invitation: what a guest's program needs to come to a desktop, in a text that its owner hands over.

    "lucid-visit:" ‖ base32 of CBOR {host, addresses, session, secret 16, expires ms}

Whoever comes with it first is the guest, and may come back while the session lasts; nobody else gets in with it.
"""

from base64 import b32encode
from dataclasses import dataclass, field
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId, SessionId
from consensus.records import Most, Size, pack, unpack
from node.exits import UsageError
from node.value_parsers import carried

PREFIX: Final = "lucid-visit:"
TEXT_CHARACTERS_MAX: Final = 4_096


@dataclass(frozen=True, slots=True)
class Invitation:
    """Where the desktop is, and what opens it."""

    VERSION: ClassVar = 1
    host: Annotated[NodeId, Size(32)]
    addresses: Annotated[tuple[Annotated[bytes, Most(256)], ...], Most(4)]
    session: Annotated[SessionId, Size(32)]
    secret: Annotated[bytes, Size(16)] = field(repr=False)
    expires: Millis

    def text(self) -> str:
        """As it is handed over."""
        return PREFIX + b32encode(pack(self)).decode().rstrip("=").lower()


def read(text: str) -> Invitation:
    """The invitation in a text, also as a mail broke and quoted it; raises Usage for what is none."""
    try:
        return unpack(Invitation, carried(PREFIX, text, TEXT_CHARACTERS_MAX))
    except (ValueError, MalformedError):
        raise UsageError(
            f"this is no invitation, or a part of it is missing: it begins with {PREFIX}, as `lucid-node share` shows it"
        ) from None
