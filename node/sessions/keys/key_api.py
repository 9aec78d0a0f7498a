"""Handlers that let the web UI export, test, protect and rotate the node's keys, and hand over one session's key.

The daemon holds the keys but never the vault's passphrase, so the caller must supply it. Passphrases are never logged.
"""

import os
from base64 import b64encode
from collections.abc import Callable, Iterator
from typing import Final

import trio

from consensus.ids import SessionId
from consensus.records import unpack
from node.control.server import ControlServer, Request
from node.exits import ErrorId, NotFoundError, UnavailableError, UsageError
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.keys import key_calls
from node.sessions.keys.key_export import check_export, export
from node.sessions.keys.missing_keys import ROTATION_REFUSED
from node.sessions.open_home import OpenHome
from node.sessions.received.rows import RECEIVED, read_received
from node.sessions.received.secret import exportable_secret, received_secret
from node.sessions.records import SessionRecords, load_one
from node.store import Store
from node.wallet.handover import passphrase_handover
from node.wallet.passphrases import open_typed, refuse_vault_passphrase, validate_new_passphrase, vault_bytes
from node.wallet.rotation import rotate
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Opening, Signed

EXPORT_BYTES_MAX: Final = 1 << 17
VAULT_LIMITER: Final = trio.CapacityLimiter(1)
"""Runs one vault operation at a time, because each briefly needs 128 MB of memory."""


class KeyApi:
    """The handlers of the key calls. `renewed` is called with the new keys after a rotation."""

    def __init__(self, opened: OpenHome, renewed: Callable[[Secrets], None]) -> None:
        self._opened = opened
        self._renewed = renewed

    def register(self, control: ControlServer) -> None:
        control.register(key_calls.EXPORT_KEYS, self._export)
        control.register(key_calls.DRILL_KEYS, self._drill)
        control.register(key_calls.ROTATE_KEYS, self._rotate)
        control.register(key_calls.HAND_OVER, self._hand_over)

    def _is_missing_keys(self) -> bool:
        return bool(self._opened.store.peek_rows(CATALOG, ("unreadable",), None, 1))

    async def _export(self, request: Request[key_calls.ExportKeysArguments]) -> key_calls.ExportKeysResult:
        """Export the keys under a new passphrase. Socket access is not enough: the vault's passphrase is required."""
        phrase = validate_new_passphrase(request.args["passphrase"], request.args["again"])
        home = self._opened.home
        secrets = self._opened.secrets

        def sealed() -> tuple[bytes, str]:
            open_typed(vault_bytes(home), request.args["vault"])
            return export(home, secrets, phrase)

        data, export_warning = await trio.to_thread.run_sync(sealed, limiter=VAULT_LIMITER)
        return {"export": b64encode(data).decode(), "lacks": export_warning}

    async def _hand_over(self, request: Request[key_calls.HandOverArguments]) -> key_calls.HandOverResult:
        """Encrypt one session's secret under a passphrase, and sign the result."""
        opened = self._opened
        phrase = validate_new_passphrase(request.args["passphrase"], request.args["passphrase"])
        session = _session_id(request.args["session"])
        if (kept := await load_one(opened.store, session)) is None:
            raise NotFoundError("this data directory has no such session", ErrorId.SESSION_NOT_FOUND)

        def signed() -> bytes:
            refuse_vault_passphrase(opened.home, phrase)
            return passphrase_handover(opened.secrets, kept.opening, phrase, exportable_secret(opened.secrets, kept))

        return {"handover": (await trio.to_thread.run_sync(signed, limiter=VAULT_LIMITER)).hex()}

    async def _drill(self, request: Request[key_calls.DrillKeysArguments]) -> key_calls.DrillKeysResult:
        """Test a key export, sent as a file descriptor, against the recordings in this data directory."""
        opened = self._opened
        fd = request.take_fd()
        name = request.args["name"]
        phrase = request.args["passphrase"]
        is_key_missing = self._is_missing_keys()
        sessions = [SessionId(bytes(key[0])) async for key, _ in opened.store.scan("sessions")]  # type: ignore[arg-type]

        def kept() -> Iterator[SessionRecords]:
            for session in sessions:
                if (records := trio.from_thread.run(load_one, opened.store, session)) is not None:
                    yield records

        def check() -> key_calls.KeyTestReport:
            with os.fdopen(fd, "rb") as file:
                data = file.read(EXPORT_BYTES_MAX + 1)
            if len(data) > EXPORT_BYTES_MAX:
                raise UsageError(
                    f"the file is too large for a key export, which has at most {EXPORT_BYTES_MAX} bytes",
                    ErrorId.KEY_EXPORT_INVALID,
                )
            drill = check_export(
                opened.home, name, open_typed(data, phrase)[1], opened.secrets, kept(), is_key_missing=is_key_missing
            )
            return {
                "at": drill.at,
                "file": drill.file,
                "generations": drill.generations,
                "sessions": drill.sessions,
                "opened": drill.opened,
                "faults": list(drill.faults),
            }

        return {"drill": await trio.to_thread.run_sync(check, limiter=VAULT_LIMITER)}

    async def _rotate(self, request: Request[key_calls.RotateKeysArguments]) -> key_calls.RotateKeysResult:
        """Add a master key to the vault, or with `account` a new account. The node then restarts with the new keys."""
        home = self._opened.home
        of_account = request.args.get("account") is True
        if not of_account and self._is_missing_keys():
            raise UnavailableError(ROTATION_REFUSED)

        def renew() -> Secrets:
            phrase, _ = open_typed(vault_bytes(home), request.args["passphrase"])
            return rotate(home.vault, phrase, account=of_account)

        made = await trio.to_thread.run_sync(renew, limiter=VAULT_LIMITER)
        self._renewed(made)
        return {"account": made.address.hex(), "generations": len(made.masters)}


class PassphraseApi:
    """The handler of `change_passphrase`. `change` is called with the current and the new passphrase, and blocks."""

    def __init__(self, opened: OpenHome, change: Callable[[bytes | None, bytes], key_calls.PassphraseChange]) -> None:
        self._opened = opened
        self._change = change

    def register(self, control: ControlServer) -> None:
        control.register(key_calls.CHANGE_PASSPHRASE, self._change_passphrase)

    async def _change_passphrase(
        self, request: Request[key_calls.ChangePassphraseArguments]
    ) -> key_calls.PassphraseChange:
        new_phrase = validate_new_passphrase(request.args["passphrase"], request.args["again"])

        def change() -> key_calls.PassphraseChange:
            phrase, _ = open_typed(vault_bytes(self._opened.home), request.args["vault"])
            return self._change(phrase, new_phrase)

        return await trio.to_thread.run_sync(change, limiter=VAULT_LIMITER)


class PlaybackKeyApi:
    """The handler of `session_key`, with which the web UI's process decrypts a recording for playback."""

    def __init__(self, store: Store, secrets: Secrets) -> None:
        self._store = store
        self._secrets = secrets

    def register(self, control: ControlServer) -> None:
        control.register(key_calls.SESSION_KEY, self._key)

    async def _key(self, request: Request[key_calls.SessionKeyArguments]) -> key_calls.SessionKeyResult:
        """Return the secret of this session only. Any client of the socket may request that of any session."""
        session = _session_id(request.args["session"])
        if (row := await self._store.get("sessions", (session,))) is None:
            raise NotFoundError("this data directory has no such session", ErrorId.SESSION_NOT_FOUND)
        if (received := read_received(await self._store.get(RECEIVED, (session,)))) is not None:
            return {"secret": received_secret(self._secrets, session, received).hex()}
        opening = unpack(Opening, unpack(Signed, row).body)
        return {"secret": self._secrets.session_secret(opening.key_generation, session).hex()}


def _session_id(text: str) -> SessionId:
    try:
        return SessionId(bytes.fromhex(text))
    except ValueError as error:
        raise UsageError("a session ID must be 64 hex digits") from error
