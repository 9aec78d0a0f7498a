"""`lucid-node run`: runs the daemon until it is stopped."""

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
"""The time a browser gets to load its last page before the node, and with it the web UI, starts or restarts."""
GRACE_S = 4
"""The shutdown timeout, which keeps a stop under 5 s. Unfinished work resumes at the next start."""


def run(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Run the daemon until SIGTERM or SIGINT."""
    try:
        return trio.run(_run, args, home, console)
    except* (StoreBusyError, NoSpaceError, CommandError, OSError) as group:
        failure = cause(group)
    if isinstance(failure, (CommandError, OSError)):
        raise failure
    if isinstance(failure, StoreBusyError):
        raise UnavailableError(f"{failure}: only one daemon can run per data directory") from failure
    raise UnavailableError(str(failure)) from failure


async def _run(args: argparse.Namespace, home: Home, console: Console) -> int:
    home.check()
    forbid_leaks()
    config, terms = home.config(), joined(home)
    if config.rpc_reader and (not config.rpc or config.tor_mode == "external"):
        raise UsageError(
            "network.rpc_reader publishes the JSON-RPC server as an onion service, "
            'which requires the tor control port: set network.rpc, and a tor.mode other than "external"'
        )
    if config.web_reader and (not config.web_listen or config.tor_mode == "external"):
        raise UsageError(
            "web.reader publishes the web UI as an onion service, which requires the tor control port: "
            'set web.listen, and a tor.mode other than "external"'
        )
    if terms is None and not (console.is_live and config.web_listen):
        raise UsageError(
            f"{home.path} has not joined a network: get a network file from its operator and run `lucid-node network "
            "join FILE`"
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
    """Serve only the web UI until the owner joins a network, there or by command.

    Return the network specification, or None if the node is stopped first.
    """
    page, terms = PageProcess(home, config, None, log, Supervision(log, home.path)), None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_stop, nursery.cancel_scope, nursery.cancel_scope, log)
        await nursery.start(page.run)
        assert page.address is not None, "the web UI is listening"
        console.say(
            f"{home.path} has not joined a network yet. Upload a network file in the web UI, "
            "or run `lucid-node network join FILE`."
        )
        invite(home, page.address, console)
        while (terms := joined(home)) is None:  # noqa: ASYNC110 - a command may write it, too
            await trio.sleep(LOOK_S)
        console.say(f"Joined {terms.genesis.name}.")
        await trio.sleep(ANSWER_S)
        nursery.cancel_scope.cancel()
    return terms


class _Life:
    """The restart loop: rebuilds the daemon from disk after a failure, while tor keeps running."""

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
        """Set when the daemon must restart with new keys."""
        self._refused = dict[NodeId, None]()
        """Peers whose frames crashed a daemon. The next daemon refuses them for a while."""

    async def live(self) -> None:
        """Run until a signal arrives. Raise failures of the store or tor, and errors that stop the first start."""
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
                mend = "the files are kept: run `lucid-node recover` for details"
                self._log.warning("store.unknown", files=len(left), mend=mend)
            with trio.CancelScope() as scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_stop, nursery.cancel_scope, scope, self._log)
                    await self.parts.keep("node", partial(self._take_part, desk, carried), lambda: self.was_up)

    async def _take_part(self, desk: OpenHome, carried: Carried) -> None:
        """Run a daemon built from the store, and replace it whenever the keys are rotated."""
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
        self._log.error(
            "disk.full", reason=why, mend="free some disk space: until then the node writes and sends nothing"
        )


async def _extend(starting: trio.CancelScope, daemon: Daemon) -> None:
    """Extend systemd's start timeout while start-up makes progress. Re-executing a lost chain can take hours."""
    with starting:
        await extend(lambda: daemon.recounted + (0 if daemon.chain is None else daemon.chain.executor.answered))


def _say(daemon: Daemon, addresses: tuple[bytes, ...], console: Console) -> None:
    where = [written_out(address) for address in addresses]
    console.say(f"Node {daemon.me.hex()} of {daemon.terms.genesis.name} runs at {', '.join(where)}. Ctrl-C stops it.")
    facts: dict[str, Any] = {"node": daemon.me, "network": daemon.terms.genesis.name, "addresses": where}
    if (web := daemon.web) is not None and web.address is not None:
        facts["web"] = web.address
        console.say(f"The web UI is at {web.address}. Run `lucid-node web link` for a sign-in link.")
        if console.is_live and not Accounts(daemon.desk.home.web).was_used:
            invite(daemon.desk.home, web.address, console)
    console.result(facts)


async def _stop(work: trio.CancelScope, everything: trio.CancelScope, log: EventLog) -> None:
    """Cancel `work` on the first signal, and cancel `everything` after the grace period.

    A signal that arrives after `work` was cancelled exits the process immediately.
    """
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for _ in signals:
            if work.cancel_called:
                os._exit(UNAVAILABLE)
            log.info("node.shutdown")
            tell("STOPPING=1")
            work.cancel()
            everything.deadline = trio.current_time() + GRACE_S
            return
