"""run: the daemon of a home, until it is stopped."""

import argparse
import os
import random
import signal
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from consensus.ids import NodeId
from node.alerts.channels import channels_of
from node.alerts.delivery import AlertSending
from node.appliance.notify import beat, extend, extended, tell
from node.backup.api import BackupCalls
from node.backup.scheduler import DailyBackup
from node.commands.web import invite
from node.config import Home
from node.console import Console
from node.daemon.wiring import Daemon, build
from node.exits import DONE, UNAVAILABLE, CommandError, UnavailableError, UsageError
from node.health.monitor import NodeLooking
from node.libp2p.swarm import Libp2pSwarm
from node.log import EventLog, ListenerLog
from node.net.addresses import AddressBook
from node.net.leaks import forbid_leaks
from node.net.multiaddrs import binary, written_out
from node.network_spec.membership import joined
from node.network_spec.network_file import NetworkTerms
from node.overlay.machine import Received
from node.sessions.key_api import Safekeeping
from node.sessions.offload import ChunkMoving
from node.sessions.open_home import OpenHome, opened, reclaim
from node.settings import Config
from node.store import StoreBusyError
from node.supervisor import Supervision
from node.transport_setup import Carried, carrier, onions_by
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets
from node.web.accounts import Accounts
from node.web.process import PageProcess
from pipeline.session import cause
from pipeline.stores import NoSpaceError

REFUSED_MAX = 1000
LOOK_S = 0.5
ANSWER_S = 2.0
"""So long a browser has for the last page, before the node begins, or begins anew, and its page with it."""
GRACE_S = 4
"""A stop takes 5 s at the most: what has not ended by then is left to the next start."""


def run(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node run`: until SIGTERM or SIGINT."""
    try:
        return trio.run(_run, args, home, console)
    except* (StoreBusyError, NoSpaceError, CommandError, OSError) as group:
        failure = cause(group)
    if isinstance(failure, (CommandError, OSError)):
        raise failure
    if isinstance(failure, StoreBusyError):
        raise UnavailableError(f"{failure}: a home has one daemon") from failure
    raise UnavailableError(str(failure)) from failure


async def _run(args: argparse.Namespace, home: Home, console: Console) -> int:
    home.check()
    forbid_leaks()
    config, terms = home.config(), joined(home)
    if config.rpc_reader and (not config.rpc or config.tor_mode == "external"):
        raise UsageError(
            "network.rpc_reader has the JSON-RPC published as an onion: that takes network.rpc as well, and a tor whose "
            'control port the daemon may touch, which tor.mode "external" is not'
        )
    if config.web_reader and (not config.web_listen or config.tor_mode == "external"):
        raise UsageError(
            "web.reader has the node's page published as an onion: that takes web.listen as well, and a tor whose control port "
            'the daemon may touch, which tor.mode "external" is not'
        )
    if terms is None and not (console.is_live and config.web_listen):
        raise UsageError(
            f"{home.path} has joined no network: `lucid-node network join FILE`, with a file that its author gave"
        )
    secrets = await trio.to_thread.run_sync(unlock, home, args.passphrase_file)
    log = EventLog(args.log_level, as_json=args.log_json)
    ListenerLog(log).heed()
    if terms is None and (terms := await joining(home, config, console, log)) is None:
        return DONE
    async with trio.open_nursery() as nursery:
        life = _Life(home, config, terms, secrets, log, console, nursery)
        channels = channels_of(config, partial(onions_by, home, config))
        sending = AlertSending(home, secrets.identity.public.hex(), channels, log)
        nursery.start_soon(life.parts.keep, "alerts", sending.run)
        nursery.start_soon(life.parts.keep, "looks", NodeLooking(home).run)
        await life.parts.keep("store or tor", life.live, lambda: life.was_up)
        nursery.cancel_scope.cancel()
    log.info("node.stopped")
    return DONE


async def joining(home: Home, config: Config, console: Console, log: EventLog) -> NetworkTerms | None:
    """Serve the page alone until its owner has joined a network there, or by the command; None if he stops it before.

    A node without a network has nothing else to do.
    """
    page, terms = PageProcess(home, config, None, log, Supervision(log, home.path)), None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_stop, nursery.cancel_scope, nursery.cancel_scope, log)
        await nursery.start(page.run)
        assert page.address is not None, "it listens"
        console.say(
            f"{home.path} has joined no network yet. Its page takes the network's file, or `lucid-node network join FILE`."
        )
        invite(home, page.address, console)
        while (terms := joined(home)) is None:  # noqa: ASYNC110 - a command may write it, too
            await trio.sleep(LOOK_S)
        console.say(f"Joined {terms.genesis.name}.")
        await trio.sleep(ANSWER_S)
        nursery.cancel_scope.cancel()
    return terms


class _Life:
    """One daemon after the other, each made of what is on the disk: the next where the one before failed. Their tor stays."""

    def __init__(
        self,
        home: Home,
        config: Config,
        terms: NetworkTerms,
        secrets: Secrets,
        log: EventLog,
        console: Console,
        nursery: trio.Nursery,
    ) -> None:
        self._home, self._config, self._terms, self._secrets = home, config, terms, secrets
        self._log, self._console, self._nursery = log, console, nursery
        self.parts = Supervision(log, home.path)
        self.was_up = False
        self._renewed = trio.Event()
        """Is set when the daemon shall go on with other keys."""
        self._refused = dict[NodeId, None]()
        """Peers whose frames a daemon failed on: the next one has nothing to do with them for a while."""

    async def live(self) -> None:
        """Until a signal ends it; raises what the store or tor ends by, and what keeps the first daemon from starting."""
        async with AsyncExitStack() as stack:
            with extended(self._nursery):
                desk = await stack.enter_async_context(
                    opened(self._home, self._config, self._secrets, stays=True, on_full=self._full)
                )
                carried = await stack.enter_async_context(carrier(self._home, self._config, self._terms, self._log))
                back, left = await reclaim(desk)
            if desk.restored or back:
                self._log.warning("store.restored", rows=sum(desk.restored.values()), sessions=len(back))
            if left:
                mend = "`lucid-node recover` tells more; they are kept"
                self._log.warning("store.unknown", files=len(left), mend=mend)
            with trio.CancelScope() as scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_stop, nursery.cancel_scope, scope, self._log)
                    await self.parts.keep("node", partial(self._take_part, desk, carried), lambda: self.was_up)

    async def _take_part(self, desk: OpenHome, carried: Carried) -> None:
        """One daemon, from what the store has, and the next one when its keys are renewed."""
        while True:
            self._renewed = trio.Event()
            await self._one(await self._made(replace(desk, secrets=self._secrets), carried))

    async def _one(self, daemon: Daemon) -> None:
        try:
            async with trio.open_nursery() as nursery:
                starting = trio.CancelScope()
                nursery.start_soon(_extend, starting, daemon)
                addresses = await nursery.start(daemon.run)
                starting.cancel()
                self._up(daemon, addresses)
                if self._config.backup_to:
                    daily = DailyBackup(self._home, self._secrets, self._log, daemon.host.clock.now)
                    BackupCalls(daily).offer(daemon.control)
                    nursery.start_soon(self.parts.keep, "backup", daily.run)
                if self._config.store_chunks_to:
                    moving = ChunkMoving(self._home, self._secrets.identity_seed, daemon.desk.store, daemon.desk.chunks)
                    nursery.start_soon(self.parts.keep, "chunks", partial(moving.run, self._log))
                await self._renewed.wait()
                await trio.sleep(ANSWER_S)
                self._log.info("keys.renewed")
                nursery.cancel_scope.cancel()
        finally:
            if isinstance(daemon.host.handling, Received):
                self._refused = {daemon.host.handling.peer: None, **self._refused}
                while len(self._refused) > REFUSED_MAX:
                    self._refused.popitem()

    async def _made(self, desk: OpenHome, carried: Carried) -> Daemon:
        identity = self._secrets.identity
        nodes = {one.node: [binary(text) for text in one.addresses] for one in self._terms.bootstrap}
        book = AddressBook(NodeId(identity.public), nodes)
        swarm = Libp2pSwarm(identity, carried.transport, book.locate, random.Random(os.urandom(16)))  # noqa: S311
        daemon = await build(desk, self._terms, swarm, book, carried.tor, self._log, self.parts, carried.onion)
        Safekeeping(daemon.desk, self._renew).offer(daemon.control)
        for peer in self._refused:
            daemon.peer.refuse(daemon.host.clock.now(), peer)
        return daemon

    def _renew(self, secrets: Secrets) -> None:
        self._secrets = secrets
        self._renewed.set()

    def _up(self, daemon: Daemon, addresses: tuple[bytes, ...]) -> None:
        if not self.was_up:
            self.was_up = True
            _say(daemon, addresses, self._console)
            tell("READY=1")
            self._nursery.start_soon(beat)

    def _full(self, why: str) -> None:
        self._log.error("disk.full", reason=why, mend="free some space: until then this node writes and says nothing")


async def _extend(starting: trio.CancelScope, daemon: Daemon) -> None:
    """A node that lost its chain executes it anew before it takes part: that may take hours, and is no reason to begin again."""
    with starting:
        await extend(lambda: daemon.recounted + (0 if daemon.chain is None else daemon.chain.executor.answered))


def _say(daemon: Daemon, addresses: tuple[bytes, ...], console: Console) -> None:
    where = [written_out(address) for address in addresses]
    console.say(f"Node {daemon.me.hex()} of {daemon.terms.genesis.name} runs at {', '.join(where)}. Ctrl-C stops it.")
    facts: dict[str, Any] = {"node": daemon.me, "network": daemon.terms.genesis.name, "addresses": where}
    if (web := daemon.web) is not None and web.address is not None:
        facts["web"] = web.address
        console.say(f"Its page is at {web.address}; `lucid-node web link` shows a link that signs you in.")
        if console.is_live and not Accounts(daemon.desk.home.web).was_used:
            invite(daemon.desk.home, web.address, console)
    console.result(facts)


async def _stop(work: trio.CancelScope, everything: trio.CancelScope, log: EventLog) -> None:
    """End the work at the first signal; what does not end in time is left as it is, and so at the second signal."""
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for _ in signals:
            if work.cancel_called:
                os._exit(UNAVAILABLE)
            log.info("node.shutdown")
            tell("STOPPING=1")
            work.cancel()
            everything.deadline = trio.current_time() + GRACE_S
            return
