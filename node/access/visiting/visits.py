"""The visits of devices, from a sign-in until the session is sealed."""

import secrets
import signal
import socket
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import Final

import trio

from consensus.ids import Millis
from node.access.children import (
    AdmitDevice,
    DesktopDescription,
    DeviceExpiry,
    GuestAdmitted,
    GuestWaiting,
    IdleLimit,
    StopVisit,
    VisitEnded,
    VisitNotice,
    VisitOrder,
    VisitSession,
    expect_message,
)
from node.access.desktops.assignment import VirtualDesktops, check_login
from node.access.desktops.login_desktop import NOBODY_LOGGED_IN, find_login
from node.access.devices import AccessDevice, DesktopChoice, change_refusal
from node.access.reports import AccessReports
from node.access.visiting.endings import failure_ending, unrecordable_refusal
from node.access.visiting.reserve import OWNER_ONLY, RescueReserve
from node.access.visiting.screen_lock import ScreenLocks
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.home.data_directory import Home
from node.runtime.nursery import bare_nursery
from node.runtime.serving import BACKLOG
from node.sharing.links.link import SECRET_BYTES
from node.wallet.child_keys import offer_keys
from node.wallet.vault import Secrets
from pipeline.child_channel import CHANNEL_FD, ChildChannel, connected_child
from pipeline.patience import move_on_when_stalled
from pipeline.programs import python_command

ABSENCE_S: Final = 120.0
"""How long a visit lasts without a connection. That is as long as tor may take to build a new circuit."""
START_S: Final = 45.0
"""How long the recorder of a logged-in desktop may stand idle, which it does while the desktop asks for consent."""
VIRTUAL_START_S: Final = 300.0
"""A virtual desktop waits for nobody, and its steps report their own failures, so this only ends a start that hangs.

Its programs may be systemd's children, whose work cannot be watched from here. On a slow machine they need a minute.
"""
GOODBYE_S: Final = 10.0
"""How long the connections of an ended visit stay open, for the reason and the guest's last receipt."""
SEALING_S: Final = 120.0
_REPLACED_KEPT: Final = 100
_UNSEALED: Final = "so its session will be closed with what it had stored"
_NO_START: Final = (
    "the desktop did not start in time. GNOME and KDE Plasma may be waiting for consent at the machine: "
    "its owner gives it once, by running `lucid-node share` there"
)
_NO_VIRTUAL_START: Final = (
    "the virtual desktop did not start in time: sign in again. If that fails too, the machine's owner can run "
    "`lucid-node doctor` there"
)


class _NoDesktopError(UnavailableError):
    """A visit could be recorded, but its desktop is not available."""


@dataclass(frozen=True, slots=True)
class _ApplicationDesktop:
    """A desktop with one application. It ends with the last visit that has it."""

    description: DesktopDescription
    stack: AsyncExitStack


class DeviceSession:
    """One visit. Whoever knows `token` is relayed to the session's gateway, which asks for `secret`."""

    def __init__(self, device: AccessDevice, address: str, on_drop: Callable[[], None]) -> None:
        self._on_drop = on_drop
        self.device = device
        self.address = address
        self.token = secrets.token_hex(16)
        self.secret = secrets.token_bytes(SECRET_BYTES)
        self.port = 0
        self.session = ""
        self.is_waiting = device.needs_admission
        self.kept_credentials = set[str]()
        """The new second factors that the owner lets this visit outlast."""
        self._idle_s, self._expires = device.idle_s, device.expires
        self._orders, self._unsent = trio.open_memory_channel[IdleLimit | DeviceExpiry | AdmitDevice | VisitNotice](inf)
        self.application: _ApplicationDesktop | None = None
        self.is_handed_over = False
        """Whether the device's next visit has taken over the application."""
        self.rescue = ""
        """Why this is a rescue visit; empty for any other."""
        self.has_started = trio.Event()
        """Set once the session is being recorded, or the visit has ended."""
        self.ending = ""
        """Why the visit has ended, as the guest is told."""
        self.has_ended = trio.Event()
        self._absence = trio.CancelScope()
        self._connections = 0
        self._relays = set[trio.CancelScope]()

    def end(self, reason: str) -> None:
        """End the visit. The first reason stands."""
        if not self.ending:
            self.ending = reason
            self.has_started.set()
            self.has_ended.set()
            for relay in self._relays:
                relay.deadline = trio.current_time() + GOODBYE_S

    def apply_change(self, current: AccessDevice) -> None:
        """Follow the stored device: end if it has lost a permission, or else take on its limits and admission."""
        if current.credential in self.kept_credentials:
            current = replace(current, credential=self.device.credential)
        if why := change_refusal(self.device, current):
            self.end(why)
            return
        if current.idle_s != self._idle_s:
            self._orders.send_nowait(IdleLimit(current.idle_s or 0))
        if current.expires != self._expires:
            self._orders.send_nowait(DeviceExpiry(current.expires or Millis(0)))
        self._idle_s, self._expires = current.idle_s, current.expires
        if self.is_waiting and not current.needs_admission:
            self.device, self.is_waiting = replace(self.device, needs_admission=False), False
            self._orders.send_nowait(AdmitDevice())

    @property
    def risks_work(self) -> bool:
        """Whether its guest is connected to an application that ends with the visit."""
        return bool(self.application and self._connections) and not self.is_waiting

    def say(self, notice: str) -> None:
        """Show the guest a notice."""
        self._orders.send_nowait(VisitNotice(notice))

    async def send_orders(self, channel: ChildChannel) -> None:
        """Pass changes and notices on to the visit's process, until cancelled."""
        async for order in self._unsent:
            await channel.send(order)

    def give_way(self, successor: "DeviceSession") -> None:
        """End in favour of the device's next visit. That gets the application if this one could have gone on."""
        self.apply_change(successor.device)
        if self.application and not self.ending and self.device.desktop.layout == successor.device.desktop.layout:
            successor.application, self.is_handed_over = self.application, True
        self.end("this device has signed in again")

    @contextmanager
    def attended(self) -> Iterator[None]:
        """Count the guest as present during the block."""
        self._connections += 1
        self._expect_guest()
        try:
            yield
        finally:
            self._connections -= 1
            self._expect_guest()
            if not self._connections and not self.ending:
                self._on_drop()

    @contextmanager
    def relaying(self) -> Iterator[None]:
        """Cancel the block soon after the visit has ended, even if the session's process does not respond."""
        with trio.CancelScope() as scope:
            self._relays.add(scope)
            try:
                yield
            finally:
                self._relays.remove(scope)

    async def end_when_absent(self) -> None:
        """End the visit once the guest has had no connection for ABSENCE_S."""
        self._expect_guest()
        with self._absence:
            await trio.sleep_forever()
        self.end("this visit has ended, because it had no connection for two minutes: sign in again")

    def _expect_guest(self) -> None:
        self._absence.deadline = inf if self._connections else trio.current_time() + ABSENCE_S


class Visits:
    """Runs the visits in a nursery. `keys` returns the node's keys, or raises CommandError.

    `port` is that of the gateway.
    """

    def __init__(
        self,
        home: Home,
        nursery: trio.Nursery,
        desktops: VirtualDesktops,
        reports: AccessReports,
        keys: Callable[[], Awaitable[Secrets]],
        port: int,
    ) -> None:
        self._port = port
        self._home = home
        self._nursery = nursery
        self._desktops = desktops
        self._reports = reports
        self._keys = keys
        self._latest = dict[str, DeviceSession]()
        """Each device's latest visit. One that has ended stays, so that a guest who reconnects learns why."""
        self._replaced = deque[DeviceSession](maxlen=_REPLACED_KEPT)
        self.reserve = RescueReserve(home)
        self._locks = ScreenLocks()
        self._unsealed = set[DeviceSession]()
        self._opening = defaultdict[str, trio.Lock](trio.Lock)
        """A device's sessions open in turn. One that opened after its successor would take the display from it."""
        self._closing = ""
        self.on_drop: Callable[[], None] = lambda: None
        """Called when a running visit loses its last connection."""
        self.on_sealed: Callable[[], None] = lambda: None
        """Called when the process of a visit has ended."""

    @property
    def is_busy(self) -> bool:
        """Whether a visit is running or being sealed."""
        return bool(self._unsealed)

    def is_sealing(self, device: str) -> bool:
        """Return whether a session of a device is still open, so that its desktop must not vanish under it."""
        return any(visit.device.id == device for visit in self._unsealed)

    def has_application(self, device: str) -> bool:
        """Return whether a visit of a device has a desktop with one application."""
        return any(visit.device.id == device and visit.application for visit in self._unsealed)

    def refuse(self, reason: str) -> None:
        """Refuse further visits."""
        self._closing = reason

    def close(self, reason: str) -> None:
        """End all visits, and refuse further ones."""
        self.refuse(reason)
        for visit in self.running:
            visit.end(reason)

    @property
    def running(self) -> list[DeviceSession]:
        """The visits that have not ended."""
        return [visit for visit in self._latest.values() if not visit.ending]

    def find(self, token: str) -> DeviceSession | None:
        """Return the visit with a token."""
        return next((visit for visit in (*self._latest.values(), *self._replaced) if visit.token == token), None)

    def start(self, device: AccessDevice, address: str) -> DeviceSession:
        """Start a visit in place of the device's earlier one. The guest connects while it starts."""
        if self._closing:
            raise CheckFailedError(self._closing)
        visit = DeviceSession(device, address, self.on_drop)
        if earlier := self._latest.get(device.id):
            earlier.give_way(visit)
            self._replaced.append(earlier)
        self._latest[device.id] = visit
        self._unsealed.add(visit)
        self._nursery.start_soon(self._run, visit)
        return visit

    async def _run(self, visit: DeviceSession) -> None:
        try:
            with self.reserve.space_for(visit.device) as is_rescue:
                if is_rescue:
                    self._start_rescue(visit)
                async with bare_nursery() as nursery:
                    nursery.start_soon(visit.end_when_absent)
                    await self._choose_desktop(visit)
                    nursery.cancel_scope.cancel()
        except (CommandError, OSError) as error:
            is_reported = not visit.ending or visit.session
            explain = failure_ending if visit.session else unrecordable_refusal
            visit.end(str(error) if isinstance(error, _NoDesktopError) else explain(visit.device, error))
            if is_reported:
                await self._reports.failed(visit.device, str(error))
        finally:
            visit.end("the session has ended at the machine: sign in again")
            await self._leave_application(visit)
        self._unsealed.remove(visit)
        self.on_sealed()

    async def _leave_application(self, visit: DeviceSession) -> None:
        desktop, visit.application = visit.application, None
        if desktop and not any(other.application is desktop for other in self._unsealed):
            await desktop.stack.aclose()

    def _start_rescue(self, visit: DeviceSession) -> None:
        """End the visits that would otherwise record into the released space."""
        visit.rescue = "the disk is full"
        for other in self.running:
            if not other.device.is_owner:
                other.end(OWNER_ONLY)

    async def _choose_desktop(self, visit: DeviceSession) -> None:
        choice, notice = visit.device.desktop.choice, ""
        if choice is not DesktopChoice.VIRTUAL:
            try:
                login = await trio.to_thread.run_sync(find_login, self._desktops.displays)
                if login is not None:
                    await self._share_login(visit, login)
                    return
                problem = NOBODY_LOGGED_IN
            except UnavailableError as error:
                if visit.has_started.is_set():
                    raise
                problem = str(error)
            if choice is DesktopChoice.LOGIN:
                raise _NoDesktopError(f"{problem}. The owner can add a device with a virtual desktop instead")
            notice = f"This is your virtual desktop, because the logged-in one is not available: {problem}."
        await self._share(visit, notice=notice)

    async def _share_login(self, visit: DeviceSession, login: dict[str, str]) -> None:
        """Share the logged-in desktop. If it was locked, lock it when the visit ends, before the sealing."""

        async def restore_lock(task_status: trio.TaskStatus[str]) -> None:
            async with self._locks.restoring(login, partial(self._reports.left_unlocked, visit.device)) as locker:
                task_status.started(locker)
                await visit.has_ended.wait()

        async with bare_nursery() as nursery:
            await self._share(visit, login, locker=await nursery.start(restore_lock))
            nursery.cancel_scope.cancel()

    async def _share(
        self, visit: DeviceSession, login: dict[str, str] | None = None, *, locker: str = "", notice: str = ""
    ) -> None:
        """Run one session, on the virtual desktop if there is no `login`. Raises UnavailableError or OSError."""
        with (
            offer_keys(await self._keys()) as keys,
            socket.create_server(("127.0.0.1", 0), backlog=BACKLOG) as listening,
        ):
            visit.port, fd = listening.getsockname()[1], listening.fileno()
            command = python_command("node.access.visiting.visit_process", self._home.path, CHANNEL_FD)
            # The process loads its code while the desktop starts.
            async with connected_child(command, pass_fds=(fd, keys), ending=signal.SIGTERM) as (process, channel):
                listening.close()
                order = VisitOrder(
                    visit.device,
                    keys=str(keys),
                    address=visit.address,
                    secret=visit.secret,
                    listener=fd,
                    gateway=self._port,
                    notice=notice[:400],
                    locker=locker,
                    taken_over=visit.application is not None,
                    variables=login or {},
                )
                if await self._open(visit, channel, order, process.pid):
                    await self._follow(visit, channel, is_virtual=login is None)

    async def _open(self, visit: DeviceSession, channel: ChildChannel, order: VisitOrder, pid: int) -> bool:
        """Start the recording, on the virtual desktop if the order has no login. Return False if the visit is over.

        `pid` is the visit's process.
        """
        is_virtual = not order.variables
        with move_on_when_stalled(VIRTUAL_START_S if is_virtual else START_S, pid):
            if is_virtual:
                virtual = await self._virtual_desktop(visit)
                order = replace(
                    order, since=virtual.since, application=virtual.application, variables=virtual.variables
                )
            async with self._opening[visit.device.id]:
                if visit.ending:
                    return False
                await channel.send(replace(order, rescue=visit.rescue))
                opened = await expect_message(channel, "the recorder has crashed", VisitSession)
                visit.session, visit.rescue = opened.session, opened.rescue
                return True
        raise _NoDesktopError(_NO_VIRTUAL_START if is_virtual else _NO_START)

    async def _virtual_desktop(self, visit: DeviceSession) -> DesktopDescription:
        device, stack = visit.device, AsyncExitStack()
        try:
            if not device.desktop.application:
                return await self._desktops.open(device)
            if visit.application:
                await check_login(device.desktop)
            else:
                await self._desktops.close(device.id)  # a whole desktop from before the device was changed
                description = await stack.enter_async_context(self._desktops.temporary(device.id, device.desktop))
                visit.application = _ApplicationDesktop(description, stack)
        except CommandError as error:
            raise _NoDesktopError(str(error)) from error
        return visit.application.description

    async def _follow(self, visit: DeviceSession, channel: ChildChannel, *, is_virtual: bool) -> None:
        """Let the guest in, and wait until the session is sealed."""

        async def stop_when_ended() -> None:
            await visit.has_ended.wait()
            await channel.send(StopVisit(visit.ending, visit.is_handed_over))
            nursery.cancel_scope.deadline = trio.current_time() + SEALING_S

        async with bare_nursery() as nursery:
            nursery.start_soon(stop_when_ended)
            nursery.start_soon(visit.send_orders, channel)
            visit.has_started.set()
            await self._reports.started(visit.device, visit.session, is_virtual=is_virtual, rescue=visit.rescue)
            kinds = VisitEnded, GuestAdmitted, GuestWaiting, VisitSession
            while True:
                match await expect_message(channel, f"the recorder has crashed, {_UNSEALED}", *kinds):
                    case VisitEnded(why):
                        visit.end(why)
                    case GuestAdmitted():
                        visit.is_waiting = False
                    case GuestWaiting(guest):
                        await self._reports.waiting(visit.device, visit.session, guest)
                    case _:  # the session is sealed
                        nursery.cancel_scope.cancel()
                        return
        raise UnavailableError(f"the recorder has stopped responding, {_UNSEALED}")
