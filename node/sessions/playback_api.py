"""The key of one session, for the page's process, which decrypts what its owner watches."""

from collections.abc import Mapping
from typing import Any

from consensus.ids import SessionId
from consensus.records import unpack
from node.control.server import Control, Request
from node.exits import UnavailableError, UsageError
from node.store import Store
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Opening, Signed


class Watching:
    """Answers of a node that has its vault open."""

    def __init__(self, store: Store, secrets: Secrets) -> None:
        self._store, self._secrets = store, secrets

    def offer(self, control: Control) -> None:
        """Add the call to the table."""
        control.add("session_key", self._key)

    async def _key(self, request: Request) -> Mapping[str, Any]:
        """What opens one session and no other; whoever may ask here may ask for all of them."""
        try:
            session = SessionId(bytes.fromhex(request.text("session")))
        except ValueError as error:
            raise UsageError("a session is named by 64 hex digits") from error
        if (found := await self._store.get("sessions", (session,))) is None:
            raise UnavailableError("this home has no such session")
        opening = unpack(Opening, unpack(Signed, found).body)
        return {"secret": self._secrets.session_secret(opening.key_generation, session)}
