"""The part of the host that admits guests by link: the gateway and its onion service."""

import os

import trio

from consensus.ids import NodeId
from consensus.signing import KeyPair
from node.home.data_directory import Home
from node.runtime.serving import BACKLOG
from node.sharing.connections.entrance import Entrance
from node.sharing.connections.guest_list import GuestState
from node.sharing.host.device_visit import DeviceVisit
from node.sharing.host.observer import ShareObserver
from node.sharing.links.gateway import Gateway
from node.sharing.links.link import FINGERPRINT_BYTES, Link
from node.sharing.links.link_onion import LinkWatch, publish_link
from node.tor.onion import onion_of
from node.tor.reachability import Reachability
from node.transport.command_tor import CommandTor


class LinkSharing:
    """The links of one session. They share an onion address, whose key exists only in memory."""

    def __init__(
        self, entrance: Entrance, identity: KeyPair, observer: ShareObserver, device: DeviceVisit | None
    ) -> None:
        self._device = device
        self._identity = identity
        self._observer = observer
        self._desktop = entrance.desktop
        self._desktop.reachability = None if device else Reachability()
        self._watch = LinkWatch(self._show)
        self._seed = os.urandom(32)
        self._address = device.address if device else f"{onion_of(self._seed)}.onion"
        self._session = entrance.desktop.opening.session
        self._gateway = Gateway(
            self._address,
            entrance,
            identity,
            lambda guest: observer.on_link_opened(self._session, guest, entrance.desktop.grants),
            observer.on_link_declined,
        )

    def link(self, secret: bytes) -> str:
        """Return the link for an invitation's secret."""
        return Link(self._address, secret, self._identity.public[:FINGERPRINT_BYTES]).text()

    async def run(self, home: Home, tor: CommandTor) -> None:
        """Serve the links until cancelled. Raises UnavailableError if tor cannot be used."""
        if self._device:
            await self._gateway.run(self._device.listener)
            return
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1", backlog=BACKLOG)
        port = listener.socket.getsockname()[1]
        async with trio.open_nursery() as nursery:
            await nursery.start(self._gateway.run, listener)
            nursery.start_soon(self._probe_after_drops)
            await publish_link(home.path, tor, self._seed, port, self._watch)

    async def _probe_after_drops(self) -> None:
        """Probe the address whenever a guest who may return loses the connection, until cancelled."""
        desktop, before = self._desktop, set[NodeId]()
        while True:
            connected = {guest.node for guest in desktop.connections}
            dropped = before - connected
            if any(guest.node in dropped and guest.state is not GuestState.ENDED for guest in desktop.guest_list):
                self._watch.request_probe()
            before = connected
            await desktop.changed.wait()

    def _show(self, reachability: Reachability) -> None:
        self._desktop.reachability = reachability
        self._desktop.send_status()
        self._observer.on_link_state(self._session, reachability)
