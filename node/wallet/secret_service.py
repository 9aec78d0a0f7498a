"""One entry for each data directory in the desktop's keyring, such as GNOME Keyring or KWallet.

Any operation may return a prompt, and only running it reveals whether it has a dialog: an open KWallet and KeePassXC
complete theirs silently. Nobody may be there to answer a dialog, so every wait has a deadline.

Source: the Secret Service API, freedesktop.org.
"""

import hashlib
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import secretstorage
from jeepney import DBusAddress, DBusErrorResponse, HeaderFields, MatchRule, Message, message_bus, new_method_call
from jeepney.bus import get_bus
from jeepney.io.blocking import DBusConnection, prep_socket
from jeepney.wrappers import unwrap_msg
from secretstorage.dhcrypto import Session

from node.exits import ErrorId, UnavailableError
from node.home.data_directory import session_bus

TIMEOUT_S: Final = 5.0
PROMPT_S: Final = 60.0
"""How long the owner has to answer a dialog of the keyring."""
_SERVICE: Final = "org.freedesktop.secrets"
_PROMPT: Final = "org.freedesktop.Secret.Prompt"
_refused = set[Path]()
"""The data directories whose entry the owner has not unlocked when asked. Polling must not ask again and again."""


class _TimedConnection(DBusConnection):  # type: ignore[misc]  # jeepney has no types
    """A connection with a deadline for each call and prompt. SecretStorage would wait for either for ever."""

    _prompt = ""
    """The path of the running prompt, if any."""

    def receive(self, *, timeout: float | None = None) -> Message:
        del timeout
        with suppress(TimeoutError):
            if (remaining := self._deadline - time.monotonic()) > 0:
                message = super().receive(timeout=remaining)
                if message.header.fields.get(HeaderFields.path) == self._prompt and message.body[:1] == (True,):
                    raise secretstorage.LockedException  # dismissed; SecretStorage would insist on a result
                return message
        if not self._prompt:
            raise TimeoutError
        self.send(new_method_call(DBusAddress(self._prompt, _SERVICE, _PROMPT), "Dismiss"))
        raise secretstorage.LockedException

    def send_and_get_reply(self, message: Message, *, timeout: float | None = None) -> Message:
        fields = message.header.fields
        is_prompt = fields[HeaderFields.member] == "Prompt"
        # GNOME Keyring returns a prompt only for a dialog, and that dialog takes over the whole screen.
        if is_prompt and self._owner("org.gnome.keyring") == self._owner(_SERVICE):
            raise secretstorage.LockedException
        self._prompt = fields[HeaderFields.path] if is_prompt else ""
        self._deadline = time.monotonic() + (PROMPT_S if is_prompt else TIMEOUT_S)
        return super().send_and_get_reply(message, timeout=timeout)

    def _owner(self, name: str) -> object:
        return self.send_and_get_reply(message_bus.GetNameOwner(name)).body


@contextmanager
def _connection() -> Iterator[DBusConnection]:
    try:
        with prep_socket(get_bus(session_bus()), timeout=TIMEOUT_S) as bus, _TimedConnection(bus) as connection:
            connection.send_and_get_reply(message_bus.AddMatch(MatchRule(sender=_SERVICE, interface=_PROMPT)))
            yield connection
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


def _open_session(connection: DBusConnection) -> Session:
    """Open a plain session. About one encrypted session in 200 garbles the secret with KWallet 6.13."""
    session = Session()
    service = DBusAddress("/org/freedesktop/secrets", _SERVICE, "org.freedesktop.Secret.Service")
    call = new_method_call(service, "OpenSession", "sv", ("plain", ("s", "")))
    _, session.object_path = unwrap_msg(connection.send_and_get_reply(call))
    session.encrypted = False
    return session


def _attributes(directory: Path) -> dict[str, str]:
    return {"application": "lucid-node", "directory": hashlib.sha256(bytes(directory.resolve())).hexdigest()}


def store_secret(directory: Path, secret: bytes) -> None:
    """Create or replace a data directory's entry in the default keyring. Raises UnavailableError."""
    label = f"Lucid: unlocks the keys in {bytes(directory.resolve()).decode(errors='replace')}"
    with _connection() as connection:
        keyring = secretstorage.Collection(connection, session=_open_session(connection))
        if keyring.is_locked():
            keyring.unlock()
        keyring.create_item(label, _attributes(directory), secret, replace=True)


def load_secrets(directory: Path) -> list[bytes]:
    """Return those entries of a data directory that can be unlocked. Raises UnavailableError."""
    with _connection() as connection:
        return [entry.get_secret() for entry in _unlocked_entries(connection, directory)]


def delete_secrets(directory: Path) -> None:
    """Delete those entries of a data directory that can be unlocked. Raises UnavailableError."""
    with _connection() as connection:
        for entry in _unlocked_entries(connection, directory):
            entry.delete()


def _unlocked_entries(connection: DBusConnection, directory: Path) -> Iterator[secretstorage.Item]:
    # A search of the whole service would make a locked KeePassXC open a dialog each time.
    for keyring in secretstorage.get_all_collections(connection):
        for entry in keyring.search_items(_attributes(directory)):
            if entry.is_locked() and directory not in _refused:
                with suppress(secretstorage.LockedException):
                    entry.unlock()
            if entry.is_locked():
                _refused.add(directory)
            else:
                entry.session = _open_session(connection)
                yield entry
