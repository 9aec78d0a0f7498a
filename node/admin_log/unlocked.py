"""The identities that this process has unlocked, with which a command signs the log entry of its outcome."""

from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from consensus.signing import KeyPair

_IDENTITIES: Final[dict[Path, "KeyPair"]] = {}


def offer_identity(log_folder: Path, identity: "KeyPair") -> None:
    """Remember the identity that signs a log."""
    _IDENTITIES[log_folder] = identity


def offered_identity(log_folder: Path) -> "KeyPair | None":
    """Return the identity that signs a log, if this process has unlocked it."""
    return _IDENTITIES.get(log_folder)


def take_identity(log_folder: Path) -> "KeyPair | None":
    """Return and forget the identity that signs a log, if this process has unlocked it."""
    return _IDENTITIES.pop(log_folder, None)
