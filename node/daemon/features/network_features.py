"""The wiring of the features that connect the node: its peer, contacts, directory entry and desktop tunnels."""

import secrets
from collections.abc import Sequence
from functools import partial
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.time_units import HOUR_S
from node.control.server import Request
from node.daemon.context import DaemonContext
from node.daemon.onion_api import OnionRotator
from node.daemon.storage_policy import storage_policy
from node.daemon.voter_api import VoterApi
from node.daemon.voter_status import finality_status
from node.exits import CommandError, reason
from node.files.failures import load_failures, reporting_failure
from node.health.departure import departure_waits
from node.health.finality import is_waiting
from node.home.peer_names import PeerNames
from node.home.settings_file import SettingsFollower
from node.joining.revisions import check_storage
from node.joining.welcome import EXCHANGE_S, MEMBERS_MAX, PROTOCOL, Welcome, request_peer_file, serve_welcome
from node.net.contacts import MemberContact, read_contacts, with_directory, with_invited, write_contacts
from node.net.host import load as load_rows
from node.net.swarm import PeerRejectedError, PeerUnreachableError
from node.network_spec.adoption import StoredChain
from node.network_spec.calls import (
    NEWER_NETWORK,
    DepartureWait,
    NewerNetworkArguments,
    NewerNetworkResult,
    VoteHandover,
)
from node.network_spec.membership import load
from node.network_spec.network_file import NetworkTerms, combine, newer, open_terms, with_amendment, write_file
from node.network_spec.stage_revisions import check_keeps_stages
from node.overlay.replica_protocol.host_messages import StoragePolicy
from node.overlay.replicas.always_on import always_on_members
from node.runtime.calendar_waits import Countdown
from node.runtime.nursery import bare_nursery
from node.sessions.replicas.leave_api import LeaveApi
from node.sessions.storage.replica_disk import DISK_FAILURE, MOVE_FAILURE
from node.sharing.links.link_onion import LinkApi
from node.sharing.tunnels.rendezvous import Rendezvous
from node.sharing.tunnels.tunnel_api import TunnelApi
from node.tor.onion import Onion
from node.tor.rotation import RotatingOnion
from node.tor.transport import multiaddr
from node.transport.setup import onion_since
from node.upkeep.supervisor import SupervisedTasks
from node.volunteering.api import OwnersApi
from node.web.process import WebProcess
from pipeline.proofs.manifest import Signed

CONTACTS_INTERVAL_MS: Final = 5_000
FILE_CHECK_DELAY_S: Final = 120
FILE_CHECK_INTERVAL_S: Final = 6 * HOUR_S
_PEERS_ASKED: Final = 8
_COMPARISON_ERRORS: Final = (trio.TooSlowError, PeerUnreachableError, PeerRejectedError, MalformedError, CommandError)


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
    """The node's entry in the peer directory, which offers its storage, and its part among the members."""

    def __init__(self, context: DaemonContext) -> None:
        self._context = context
        self._settings = SettingsFollower(context.opened.home, context.opened.config)
        self._policy: StoragePolicy | None = None
        self._judged_epoch = -1
        self._always_on = frozenset[NodeId]()
        self._voters = None if context.chain is None else VoterApi(context, context.chain.participant)
        if self._voters is not None:
            self._voters.register(context.control)
        context.offering.is_admitted_only = context.opened.config.admitted_only
        OwnersApi(context.peer.replicate, self._update_policy).register(context.control)
        context.offering.waits = self._departure_waits
        LeaveApi(context.offering, context.storage.review, self._handover).register(context.control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Discard abandoned replica downloads, then start advertising the node in the peer directory."""
        context = self._context
        await context.storage.custodian.sweep()
        context.offering.addresses = context.addresses
        self._update_policy()  # before the first list of storage nodes, with which placement starts
        tasks.keep("members", self._follow_members)
        tasks.keep("offering", context.offering.run)
        tasks.keep("presence", context.presence.run)

    async def _follow_members(self) -> None:
        while True:
            await trio.sleep(self._context.peer.limits.upkeep_ms / 1000)
            self._update_policy()
            if self._voters is not None:
                self._voters.advance_departures()

    def _update_policy(self) -> StoragePolicy:
        context = self._context
        state = None if context.chain is None else context.chain.participant.next()[0]
        if context.chain is not None and state is not None and state.at_final.epoch != self._judged_epoch:
            led_epochs = context.chain.participant.params.miss_hours
            self._judged_epoch, self._always_on = state.at_final.epoch, always_on_members(state.at_final, led_epochs)
        policy = storage_policy(context, state, self._settings.current(), self._always_on)
        if policy != self._policy:
            self._policy = policy
            context.host.submit(policy)
        return policy

    def always_on(self) -> frozenset[NodeId]:
        """Return the members that are preferred for one copy of each chunk."""
        return frozenset() if self._policy is None else self._policy.always_on

    def _departure_waits(self) -> list[DepartureWait]:
        context = self._context
        if not context.offering.is_leaving:
            return []
        vote, failures = self._handover(), load_failures(context.opened.home.path)
        conditions = context.peer.replicate.inventory.handover_conditions()
        disk_problem = failures.get(MOVE_FAILURE) or failures.get(DISK_FAILURE)  # a move is a failing disk's remedy
        title = PeerNames(context.opened.home.names).title
        return departure_waits(context.offering.departure(), vote, conditions, disk_problem, title)

    def _handover(self) -> VoteHandover | None:
        self._update_policy()  # the progress of the replicas depends on whether this node is leaving
        return None if self._voters is None else self._voters.handover()


class OnionFeature:
    """The rotation of the node's onion address, on request and on a schedule."""

    def __init__(self, context: DaemonContext, onion: RotatingOnion) -> None:
        opened = context.opened
        self._context = context
        self._rotator = OnionRotator(
            onion,
            lambda: onion_since(opened.home, onion.keys),
            self._publish,
            context.log,
            root=opened.home.path,
            days=opened.config.tor_rotate_days,
            is_named=any(bootstrap.node == context.me for bootstrap in context.terms.bootstrap_nodes),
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


class RevisionFeature:
    """Fetches newer network files from peers, and warns of new storage terms. The operator installs them."""

    def __init__(self, context: DaemonContext) -> None:
        self._context = context
        self._newest: Signed | None = None
        self.fetched_terms: NetworkTerms | None = None
        """The terms of the newest file that members have sent."""
        self._asking = trio.Lock()  # a peer serves one request at a time
        context.control.register(NEWER_NETWORK, self._report)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start comparing network files."""
        tasks.keep("revisions", self._run)

    async def _run(self) -> None:
        while True:
            await trio.sleep(FILE_CHECK_DELAY_S)
            if peers := [*self._context.peer.connected_members]:
                await self._ask([secrets.choice(peers)])
                await self._wait_for_next_check()

    async def _wait_for_next_check(self) -> None:
        """Wait for the interval, or until finality begins to wait, as it does on a node that has missed an upgrade."""
        interval = Countdown(FILE_CHECK_INTERVAL_S)
        is_stalled = self._is_finality_waiting()
        while left_s := interval.left_s():
            await trio.sleep(min(left_s, FILE_CHECK_DELAY_S))
            was_stalled, is_stalled = is_stalled, self._is_finality_waiting()
            if is_stalled and not was_stalled:
                return

    def _is_finality_waiting(self) -> bool:
        chain = self._context.chain
        return chain is not None and is_waiting(finality_status(chain.participant, self._context.calendar))

    async def _report(self, request: Request[NewerNetworkArguments]) -> NewerNetworkResult:
        answers = 0
        if request.args["ask_peers"]:
            peers = [*self._context.peer.connected_members]
            answers = await self._ask(secrets.SystemRandom().sample(peers, min(len(peers), _PEERS_ASKED)))
        return {"file": None if self._newest is None else write_file(self._newest, ()), "answers": answers}

    async def _ask(self, peers: Sequence[NodeId]) -> int:
        """Compare our file with those of the peers, and return how many sent a valid one."""
        context = self._context
        merging, answered = trio.Lock(), list[NodeId]()

        async def fetch(peer: NodeId) -> None:
            try:
                with trio.fail_after(EXCHANGE_S):
                    file = await request_peer_file(context.swarm, peer, context.network)
                async with merging:
                    await self._compare(peer, file)
                answered.append(peer)
            except _COMPARISON_ERRORS as error:
                context.log.info("revision.unchecked", peer=peer, reason=str(error) or "no answer")

        async with self._asking, bare_nursery() as nursery:
            for peer in peers:
                nursery.start_soon(fetch, peer)
        return len(answered)

    async def _compare(self, peer: NodeId, file: Signed) -> None:
        """Keep the parts of a peer's file that are newer than any known so far, if they could be installed."""
        context, store = self._context, self._context.opened.store
        ours, held = await trio.to_thread.run_sync(load, context.opened.home.network)
        best, known = combine([ours, self._newest or ours])
        if file == best or not newer(await trio.to_thread.run_sync(open_terms, file), known):
            return
        signed, terms = combine([best, file])
        if terms.amendment != known.amendment:
            chain = StoredChain(await load_rows(store, ("branches",)), store.peek)
            if not await trio.to_thread.run_sync(chain.has_current_quorum, held, terms):
                signed, terms = with_amendment(signed, known)
        check_keeps_stages(held, terms, "the peer's file")
        check_storage(held, terms, "the peer's file")
        if terms != known:
            self._newest, self.fetched_terms = signed, terms
            context.newer_terms_peer = peer if terms.storage_terms != held.storage_terms else None


class ContactsFeature:
    """Keeps HOME/contacts and the address book up to date, and serves the welcome protocol."""

    def __init__(self, context: DaemonContext) -> None:
        self._context = context
        self._home = context.opened.home
        self._contacts = read_contacts(self._home.contacts)
        self._saved: tuple[MemberContact, ...] | None = None
        self._has_warned = False
        context.swarm.serve_streams(PROTOCOL, partial(serve_welcome, context.network, self._welcome), 1)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start updating the contacts."""
        tasks.keep("contacts", self._run)

    async def _run(self) -> None:
        try:
            while True:
                if (invited := self._update()) or self._contacts != self._saved:
                    await trio.to_thread.run_sync(self._save, invited)
                await trio.sleep(min(CONTACTS_INTERVAL_MS, self._context.peer.limits.upkeep_ms) / 1000)
        finally:
            self._save(self._update())

    def _update(self) -> tuple[MemberContact, ...]:
        """Merge the peer directory and any invitation into the contacts, and return the invitation's contacts."""
        context = self._context
        invited = read_contacts(self._home.invited)
        listed = with_directory(
            self._contacts, context.book.signed, context.peer.connected_members, context.host.clock.now()
        )
        self._contacts = tuple(contact for contact in with_invited(listed, invited) if contact.node != context.me)
        context.book.set_remembered(self._contacts)
        return invited

    def _save(self, invited: tuple[MemberContact, ...]) -> None:
        """Write the contacts if they have changed, and delete the invitation's file once it is merged. Blocks."""
        with reporting_failure(self._home.path, "contacts", "the members' addresses cannot be saved"):
            try:
                if self._contacts != self._saved:
                    write_contacts(self._home.contacts, self._contacts)
                    self._saved = self._contacts
                if invited and invited == read_contacts(self._home.invited):
                    self._home.invited.unlink(missing_ok=True)
            except OSError as error:
                if not self._has_warned:
                    remedy = f"check the free space and the permissions of {self._home.path}"
                    self._context.log.warning("contacts.unsaved", reason=reason(error), mend=remedy)
                self._has_warned = True
                raise

    def _welcome(self) -> Welcome:
        """Return the installed network file, which may be newer than the running one, and the members' addresses."""
        context = self._context
        try:
            signed, _ = load(self._home.network)
        except CommandError as error:
            raise PeerUnreachableError(str(error)) from error
        me = MemberContact(context.me, context.book.locate(context.me), met=context.host.clock.now())
        return Welcome(signed, (me, *self._contacts)[:MEMBERS_MAX])
