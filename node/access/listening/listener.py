"""The process that waits for devices: it publishes the address, and applies the owner's changes to running visits."""

import signal
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio

from consensus.ids import Millis
from node.access.calls import APPLY, KEEP_VISIT, PROBE, KeepVisitArguments, ListenerState
from node.access.desktops.assignment import VirtualDesktops
from node.access.desktops.control import RESTART, RESTARTED, DesktopRestartArguments, DesktopRestartResult
from node.access.devices import (
    REFUSALS,
    REVOKED,
    AccessRecord,
    DeviceState,
    device_state,
    editing,
    load_record,
    note_expiries,
)
from node.access.listening.gateway import AccessGateway
from node.access.listening.publication import Publication
from node.access.listening.sign_in import SignInGuard
from node.access.reports import AccessReports
from node.access.visiting.endings import SAVE_NOW, STOPPING
from node.access.visiting.valid_settings import SettingsKeeper
from node.access.visiting.visits import Visits
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.files.file_lock import file_lock
from node.home.data_directory import Home, user_transfers
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.runtime.serving import BACKLOG
from node.sharing.calls import LINK, RENEW
from node.sharing.links.link_onion import LinkApi
from node.sharing.links.sign_in_messages import SignIn, encode_ticket
from node.text.console import span
from node.upkeep.declaration import UpkeepCatalog
from node.upkeep.schedule import UpkeepHost
from node.upkeep.scheduler import UpkeepScheduler
from node.wallet.passphrases import vault_bytes
from node.wallet.vault import Secrets, open_vault
from pipeline.clock import wall_ms

TURNED_OFF: Final = "the machine's owner has turned unattended access off"
LOCKED: Final = "the vault's passphrase has changed: run `sudo lucid-node access on`, or restart `access serve`"
CHECK_S: Final = 1.0
IDLE_CHECK_S: Final = 30.0
"""The intervals at which the stored state is applied without being asked, during a visit and otherwise."""
SAVING_S: Final = 20
"""How long a stop waits for guests who would lose their application. systemd allows 60 seconds, including sealing."""


class _Keys:
    """The node's keys. They are unlocked again after a rotation, so that no visit is recorded with retired ones."""

    def __init__(self, home: Home, passphrase: bytes | None) -> None:
        self._home = home
        self._passphrase = passphrase
        self._vault = vault_bytes(home)
        self._is_locked = False
        self.secrets: Secrets = open_vault(self._vault, passphrase)

    async def is_locked(self) -> bool:
        """Return whether the vault has changed, and no longer opens with the passphrase."""
        if (vault := vault_bytes(self._home)) != self._vault:
            try:
                self.secrets = await trio.to_thread.run_sync(open_vault, vault, self._passphrase)
                self._is_locked = False
            except CommandError:
                self._is_locked = True
            self._vault = vault
        return self._is_locked

    async def current(self) -> Secrets:
        if await self.is_locked():
            raise UnavailableError(LOCKED)
        return self.secrets


class AccessListener:
    """Everything behind the address. `port` is the gateway's on loopback."""

    def __init__(
        self,
        home: Home,
        keys: _Keys,
        reports: AccessReports,
        desktops: VirtualDesktops,
        visits: Visits,
        port: int,
        now: Callable[[], Millis],
    ) -> None:
        self._home = home
        self.keys = keys
        self._guard = SignInGuard(home, reports, now, visits.reserve)
        self._settings = SettingsKeeper(home)
        self._preparing = trio.Lock()
        self._now = now
        self._has_visit = trio.Event()
        self.reports = reports
        self.desktops = desktops
        self.visits = visits
        self.port = port
        self.problem = ""

    def apply(self) -> AccessRecord | None:
        """End the visits and desktops of devices that may not stay. Return the record if access is on."""
        now = self._now()
        try:
            record, self.problem = load_record(self._home) if self._home.access_on.exists() else None, ""
            states = {device.id: device_state(self._home, device, now) for device in (record.devices if record else ())}
        except (CommandError, OSError) as error:
            record, self.problem = None, str(error)

        def refusal(wanted: str) -> str:
            if record is None:
                return self.problem or TURNED_OFF
            # The device was confirmed when it came in. Revoking removes that mark first, and the device afterwards.
            if wanted not in states or states[wanted] is DeviceState.SUSPENDED:
                return REVOKED
            return REFUSALS.get(states[wanted], "")

        for visit in self.visits.running:
            if reason := refusal(visit.device.id):
                visit.end(reason)
            elif record and (current := record.get(visit.device.id)):
                visit.apply_change(current)
        for device in self.desktops.devices:
            current = record.get(device) if record else None
            must_end = refusal(device) or (current and self.desktops.reaches_too_far(current))
            if must_end and not self.problem and not self.visits.is_sealing(device):
                self.desktops.end(device)
        if record is not None:
            note_expiries(self._home, record, now)
        return record

    async def prepare_rescue(self, record: AccessRecord | None, *, is_published: bool = True) -> None:
        """Keep the space and the settings with which the owner gets back in. `record` is the result of `apply`."""
        async with self._preparing:
            if not self.problem:
                is_wanted = record is not None and any(device.is_owner for device in record.devices)
                maintain = partial(self.visits.reserve.maintain, is_wanted=is_wanted, is_published=is_published)
                await trio.to_thread.run_sync(maintain)
            if await trio.to_thread.run_sync(self._settings.check):
                self.reports.on_alert()

    async def sign_in(self, attempt: SignIn) -> bytes:
        """Start the visit of a device that proves its second factor, and return its ticket."""
        if (record := self.apply()) is None:
            raise CheckFailedError("unattended access is not available: ask the machine's owner")
        address = self.address_of(record)
        device = await self._guard.admit(record, attempt, address)
        visit = self.visits.start(device, address)
        self._has_visit.set()
        self.apply()  # the device may have been revoked since it was checked
        return encode_ticket(visit.token, visit.secret, self.keys.secrets.identity.public, device.name)

    async def restart_desktop(self, device: str) -> bool:
        """End a device's virtual desktop once its visit is sealed, and return whether it was running."""
        if device not in self.desktops.devices and not self.visits.has_application(device):
            return False
        while self.visits.is_sealing(device):
            for visit in self.visits.running:
                if visit.device.id == device:
                    visit.end(RESTARTED)
            await trio.sleep(CHECK_S / 10)
        await self.desktops.close(device)
        return True

    def address_of(self, record: AccessRecord) -> str:
        """Return the host name under which devices reach the gateway."""
        return record.address

    async def wait_for_check(self) -> None:
        """Wait until the stored state should be applied again."""
        self._has_visit = trio.Event()
        with trio.move_on_after(CHECK_S if self.visits.is_busy else IDLE_CHECK_S):
            await self._has_visit.wait()


@asynccontextmanager
async def open_listener(
    home: Home,
    passphrase: bytes | None,
    log: EventLog,
    hidden: str = "",
    now: Callable[[], Millis] = wall_ms,
    *,
    keeps_desktops: bool = False,
) -> AsyncIterator[AccessListener]:
    """Serve the gateway on loopback. Raises CommandError.

    At the end, visits are sealed. Their desktops then end, unless it `keeps_desktops` for the next listener.
    """
    keys = await trio.to_thread.run_sync(_Keys, home, passphrase)
    reports = AccessReports(home, keys.secrets.identity, log)
    (listening,) = await trio.open_tcp_listeners(0, host="127.0.0.1", backlog=BACKLOG)
    async with bare_nursery() as outer:
        desktops = VirtualDesktops(home, outer, hidden, are_lasting=keeps_desktops)
        desktops.adopt()
        async with bare_nursery() as sessions:
            port = listening.socket.getsockname()[1]
            visits = Visits(home, sessions, desktops, reports, keys.current, port)
            listener = AccessListener(home, keys, reports, desktops, visits, port, now)
            await listener.prepare_rescue(listener.apply(), is_published=False)
            gateway = AccessGateway(listener.sign_in, visits, log)
            await outer.start(gateway.server.run, listening, gateway.serve)
            yield listener
            visits.close(STOPPING)
        outer.cancel_scope.cancel()


async def serve_access(
    home: Home, jobs: UpkeepCatalog, passphrase: bytes | None, log: EventLog, hidden: str = ""
) -> None:
    """Wait for devices and run upkeep until a signal. `hidden` is the passphrase's file. Raises CommandError."""
    home.check()
    home = home.with_last_valid_settings()
    if not home.access_local.exists():
        with editing(home):
            pass
    busy = UnavailableError(f"unattended access is already being served for {home.path}: see `lucid-node access`")
    with file_lock(home.access_local, busy=busy), trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with bare_nursery() as outer:  # tor outlives the visits, so that guests learn why they end
            async with (
                open_listener(home, passphrase, log, hidden, keeps_desktops=True) as listener,
                bare_nursery() as nursery,
            ):
                publication = Publication(home, listener.port, log, outer)
                listener.visits.on_drop = publication.request_probe
                await nursery.start(_control(home, listener, publication, log).serve)
                upkeep = UpkeepScheduler(home, jobs, UpkeepHost.ACCESS, listener.keys.current, log)
                listener.reports.on_alert = listener.visits.on_sealed = upkeep.wake
                outer.start_soon(upkeep.run)
                nursery.start_soon(_follow, listener, publication)
                await _wait_for_stop(listener.visits, signals, log)
                nursery.cancel_scope.cancel()
            outer.cancel_scope.cancel()


async def _wait_for_stop(visits: Visits, signals: AsyncIterator[int], log: EventLog) -> None:
    """Wait for a signal, and then let guests save their work, until they have left or a second signal comes."""

    async def wait_for_saving() -> None:
        with trio.move_on_after(SAVING_S):
            for visit in working:
                await visit.has_ended.wait()
        nursery.cancel_scope.cancel()

    await anext(signals)
    visits.refuse(STOPPING)
    working = [visit for visit in visits.running if visit.risks_work]
    for visit in working:
        visit.say(SAVE_NOW.format(span(1000 * SAVING_S)))
        ending = f"the visit and its application end in {SAVING_S} seconds, or at a second signal"
        log.warning("access.stopping", device=visit.device.name, warning=ending)
    async with bare_nursery() as nursery:
        nursery.start_soon(wait_for_saving)
        await anext(signals)
        nursery.cancel_scope.cancel()


async def _follow(listener: AccessListener, publication: Publication) -> None:
    while True:
        await _apply(listener, publication)
        await listener.wait_for_check()


async def _apply(listener: AccessListener, publication: Publication) -> None:
    record = listener.apply()
    publication.follow(record)
    await listener.prepare_rescue(record, is_published=publication.is_published)


def _control(home: Home, listener: AccessListener, publication: Publication, log: EventLog) -> ControlServer:
    transfers = ""
    with suppress(UsageError):  # a container's user may have no home directory
        transfers = str(user_transfers())

    async def apply(_request: Request[NoFields]) -> ListenerState:
        await _apply(listener, publication)
        is_locked = await listener.keys.is_locked()
        return {
            "locked": is_locked,
            "published": publication.is_published,
            "reachability": publication.reachability.state.value,
            "problem": LOCKED if is_locked else listener.problem or publication.reachability.problem,
            "visits": {visit.device.id: visit.session for visit in listener.visits.running},
            "desktops": listener.desktops.devices,
            "waiting": [visit.device.id for visit in listener.visits.running if visit.is_waiting],
            "failing": listener.desktops.failing,
            "unprotected": listener.desktops.unprotected,
            "transfers": transfers,
        }

    async def keep_visit(request: Request[KeepVisitArguments]) -> NoFields:
        for visit in listener.visits.running:
            if visit.device.id == request.args["device"]:
                visit.kept_credentials.add(request.args["credential"])
        return {}

    async def probe(_request: Request[NoFields]) -> NoFields:
        await publication.probe()
        return {}

    async def restart(request: Request[DesktopRestartArguments]) -> DesktopRestartResult:
        return {"was_running": await listener.restart_desktop(request.args["device"])}

    control = ControlServer(home.access_local, log)
    control.register(APPLY, apply)
    control.register(KEEP_VISIT, keep_visit)
    control.register(RESTART, restart)
    control.register(PROBE, probe)
    control.register(LINK, lambda request: LinkApi(publication.tor).publish(request))
    control.register(RENEW, lambda request: LinkApi(publication.tor).renew(request))
    return control
