"""The wiring of the features that connect the node: its peer, its directory entry, and tunnels to shared desktops."""

from node.daemon.context import DaemonContext
from node.daemon.onion_api import OnionRotator
from node.runtime.supervisor import SupervisedTasks
from node.sessions.replicas.leave_api import LeaveApi
from node.sharing.links.link_onion import LinkApi
from node.sharing.rendezvous import Rendezvous
from node.sharing.tunnel_api import TunnelApi
from node.tor.onion import Onion
from node.tor.rotation import RotatingOnion
from node.tor.transport import multiaddr
from node.transport_setup import onion_since
from node.web.process import WebProcess


class PeerFeature:
    """The peer's connections, and the calls that use them to reach shared desktops."""

    def __init__(self, context: DaemonContext) -> None:
        identity = context.opened.secrets.identity
        self._context = context
        rendezvous = Rendezvous(context.host, identity, context.network, context.book)
        rendezvous.register(context.control)
        TunnelApi(context.opened.home, identity, context.swarm, context.book, rendezvous).register(context.control)
        LinkApi(context.tor).register(context.control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start the peer's network I/O, and record the addresses at which it listens."""
        tasks.keep("traffic", self._context.traffic.run)
        self._context.addresses = await tasks.nursery.start(self._context.host.run)


class PresenceFeature:
    """The node's entry in the peer directory, which offers its storage."""

    def __init__(self, context: DaemonContext) -> None:
        self._context = context
        LeaveApi(context.offering, context.storage.review).register(context.control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Discard abandoned replica downloads, then start advertising the node in the peer directory."""
        context = self._context
        await context.storage.custodian.sweep()
        context.offering.addresses = context.addresses
        tasks.keep("offering", context.offering.run)
        tasks.keep("presence", context.presence.run)


class OnionFeature:
    """The rotation of the node's onion address, on request and on a schedule."""

    def __init__(self, context: DaemonContext, onion: RotatingOnion) -> None:
        opened = context.opened
        self._context = context
        self._rotator = OnionRotator(
            onion,
            opened.secrets.identity,
            context.network,
            lambda: onion_since(opened.home, onion.keys),
            self._publish,
            context.log,
            days=opened.config.tor_rotate_days,
            is_named=any(bootstrap.node == context.me for bootstrap in context.terms.bootstrap),
        )
        self._rotator.register(context.control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start the rotation schedule."""
        tasks.keep("onion", self._rotator.run)

    def _publish(self, onions: tuple[Onion, ...]) -> None:
        """Publish the node's addresses in the peer directory if they have changed."""
        context = self._context
        if (addresses := tuple(map(multiaddr, onions))) != context.addresses:
            context.addresses = context.offering.addresses = addresses
            context.presence.set_addresses(addresses)


class WebFeature:
    """The process that serves the web UI and the HTTP API."""

    def __init__(self, context: DaemonContext) -> None:
        self.process = WebProcess(context.opened.home, context.opened.config, context.tor, context.log, context.parts)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start the process and wait until it listens."""
        await tasks.nursery.start(self.process.run)
