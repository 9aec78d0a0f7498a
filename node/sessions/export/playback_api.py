"""The handler that gives one session's key to the web UI process, which decrypts the recording for playback."""

from consensus.ids import SessionId
from consensus.records import unpack
from node.control.server import ControlServer, Request
from node.exits import ErrorId, NotFoundError, UsageError
from node.sessions.keys import key_calls
from node.store import Store
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Opening, Signed


class PlaybackKeyApi:
    """The handler of `session_key`."""

    def __init__(self, store: Store, secrets: Secrets) -> None:
        self._store = store
        self._secrets = secrets

    def register(self, control: ControlServer) -> None:
        control.register(key_calls.SESSION_KEY, self._key)

    async def _key(self, request: Request[key_calls.SessionKeyArguments]) -> key_calls.SessionKeyResult:
        """Return the secret of this session only. Any client of the socket may request that of any session."""
        try:
            session = SessionId(bytes.fromhex(request.args["session"]))
        except ValueError as error:
            raise UsageError("a session ID must be 64 hex digits") from error
        if (row := await self._store.get("sessions", (session,))) is None:
            raise NotFoundError("this data directory has no such session", ErrorId.SESSION_NOT_FOUND)
        opening = unpack(Opening, unpack(Signed, row).body)
        return {"secret": self._secrets.session_secret(opening.key_generation, session).hex()}
