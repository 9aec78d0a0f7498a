"""One entry for each data directory in the desktop's keyring, such as GNOME Keyring or KWallet.

No function opens a dialog or takes longer than TIMEOUT_S, because nobody may be there to answer.

Source: the Secret Service API, freedesktop.org.
"""

import hashlib
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import secretstorage
from jeepney import DBusErrorResponse, HeaderFields, Message
from jeepney.bus import get_bus
from jeepney.io.blocking import DBusConnection, prep_socket

from node.exits import ErrorId, UnavailableError
from node.home.data_directory import session_bus

TIMEOUT_S: Final = 5.0


class _SilentConnection(DBusConnection):  # type: ignore[misc]  # jeepney has no types
    """A connection with a deadline, which refuses to show prompts. SecretStorage would wait for either for ever."""

    def __init__(self, bus: socket.socket, deadline: float) -> None:
        self._deadline = deadline
        super().__init__(bus)

    def receive(self, *, timeout: float | None = None) -> Message:
        del timeout
        if (remaining := self._deadline - time.monotonic()) <= 0:
            raise TimeoutError
        return super().receive(timeout=remaining)

    def send_and_get_reply(self, message: Message, *, timeout: float | None = None) -> Message:
        if message.header.fields.get(HeaderFields.member) == "Prompt":
            raise secretstorage.LockedException
        return super().send_and_get_reply(message, timeout=timeout)


@contextmanager
def _connection() -> Iterator[DBusConnection]:
    deadline = time.monotonic() + TIMEOUT_S
    try:
        with prep_socket(get_bus(session_bus()), timeout=TIMEOUT_S) as bus, _SilentConnection(bus, deadline) as silent:
            yield silent
    except secretstorage.LockedException as error:
        raise UnavailableError(
            "the desktop's keyring is locked: unlock it in your password manager, such as Passwords and Keys",
            ErrorId.KEYRING_UNAVAILABLE,
        ) from error
    # jeepney raises the last two for an address that it cannot use.
    except (secretstorage.SecretStorageException, DBusErrorResponse, OSError, RuntimeError, ValueError) as error:
        raise UnavailableError(
            "the desktop has no keyring, or it does not respond: set up GNOME Keyring or KWallet, and log in again",
            ErrorId.KEYRING_UNAVAILABLE,
        ) from error


def _attributes(directory: Path) -> dict[str, str]:
    return {"application": "lucid-node", "directory": hashlib.sha256(bytes(directory.resolve())).hexdigest()}


def store_secret(directory: Path, secret: bytes) -> None:
    """Create or replace a data directory's entry in the default keyring. Raises UnavailableError."""
    label = f"Lucid: unlocks the keys in {bytes(directory.resolve()).decode(errors='replace')}"
    with _connection() as connection:
        secretstorage.Collection(connection).create_item(label, _attributes(directory), secret, replace=True)


def load_secrets(directory: Path) -> list[bytes]:
    """Return a data directory's entries in the unlocked keyrings. Raises UnavailableError."""
    with _connection() as connection:
        entries = secretstorage.search_items(connection, _attributes(directory))
        return [entry.get_secret() for entry in entries if not entry.is_locked()]


def delete_secrets(directory: Path) -> None:
    """Delete a data directory's entries. Raises UnavailableError."""
    with _connection() as connection:
        for entry in secretstorage.search_items(connection, _attributes(directory)):
            entry.delete()
