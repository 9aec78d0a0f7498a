"""Rendezvous through the DHT: a guest who knows the session and host IDs can find a host whose address has changed.

share ── `meet`, every 15 s ──→ host's daemon ── signed record, valid for an hour ──→ DHT
guest's daemon, after a failed dial ── lookup ──→ DHT
"""

from collections.abc import Sequence
from typing import Any, Final

from consensus.ids import Millis, Network, NodeId, SessionId
from consensus.signing import KeyPair
from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.net.addresses import ADDRESSES_MAX, AddressBook
from node.net.host import Host
from node.overlay.kademlia import rendezvous
from node.overlay.kademlia.queries import ValuePut
from node.sharing import calls
from node.sharing.calls import MeetArguments, MeetResult

SESSIONS_MAX: Final = 256


class Rendezvous:
    """Publishes and looks up the DHT records that map a shared session to its host's current addresses."""

    def __init__(self, host: Host, keys: KeyPair, network: Network, book: AddressBook) -> None:
        self._host = host
        self._keys = keys
        self._network = network
        self._book = book
        self._announced = dict[SessionId, tuple[Sequence[bytes], Millis]]()
        self._sought = dict[SessionId, Millis]()

    def register(self, control: ControlServer) -> None:
        """Register the daemon call that publishes a shared session's addresses."""
        control.register(calls.MEET, self.meet)

    async def meet(self, request: Request[MeetArguments]) -> MeetResult:
        """Publish a session's addresses unless the last record is still current. Return how many nodes stored it."""
        try:
            session = SessionId(bytes.fromhex(request.args["session"]))
        except ValueError as error:
            raise UsageError("the argument session must be 64 hex digits") from error
        now = self._host.clock.now()
        addresses = tuple(self._book.locate(NodeId(self._keys.public)))[:ADDRESSES_MAX]
        if not rendezvous.is_due(self._announced.get(session), addresses, now):
            return {"kept": None}
        done = await self._host.request(rendezvous.publish_command(self._keys, self._network, session, addresses, now))
        if kept := done.stored if isinstance(done, ValuePut) else 0:
            _remember(self._announced, session, (addresses, now))
        return {"kept": kept}

    async def find(self, host: NodeId, session: SessionId) -> bool:
        """Look up a session's addresses, and return whether any of them is new to the address book."""
        now = self._host.clock.now()
        if now - self._sought.get(session, -rendezvous.LOOKUP_INTERVAL_MS) < rendezvous.LOOKUP_INTERVAL_MS:
            return False
        _remember(self._sought, session, now)
        addresses = rendezvous.addresses_in(await self._host.request(rendezvous.lookup_command(host, session)))
        is_new = not set(addresses) <= set(self._book.locate(host))
        self._book.add_reported(host, addresses)
        return is_new


def _remember(where: dict[SessionId, Any], session: SessionId, what: object) -> None:
    where.pop(session, None)
    where[session] = what
    if len(where) > SESSIONS_MAX:
        del where[next(iter(where))]
