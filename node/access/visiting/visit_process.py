"""The process of one visit: it shares a desktop with one device, as an ordinary recorded session."""

import getpass
import signal
import socket
from collections.abc import AsyncIterator
from functools import partial
from math import inf
from textwrap import shorten
from typing import Final

from node.runtime.startup import permanent_imports

with permanent_imports():
    import trio

    from consensus.ids import NodeId, SessionId
    from node.access.children import (
        AdmitDevice,
        DeviceExpiry,
        GuestAdmitted,
        GuestWaiting,
        IdleLimit,
        StopVisit,
        VisitEnded,
        VisitNotice,
        VisitOrder,
        VisitSession,
        run_child,
    )
    from node.access.desktops.login_desktop import SESSION_VARIABLES
    from node.access.desktops.sandbox import desktop_files
    from node.access.desktops.transfers import open_transfers, transfer_directory
    from node.access.devices import AccessDevice, Factor
    from node.access.machine.sleep import inhibit_sleep
    from node.access.reports import unlocked_alert
    from node.access.visiting.endings import DECLINED, INTERRUPTED, RESCUE_OVER, UNANSWERED, no_space_ending
    from node.access.visiting.reserve import RESCUE_S, SHORTAGE_BYTES
    from node.access.visiting.screen_lock import lock_again
    from node.access.visiting.valid_settings import settings_warning
    from node.alerts import Alert, queue_alert
    from node.exits import UnavailableError
    from node.home.data_directory import Home, set_variables
    from node.runtime.log import EventLog
    from node.runtime.nursery import bare_nursery
    from node.sessions.device_notes import device_note
    from node.sessions.local import LocalSessions
    from node.sessions.recording.disk_space import NoRecordingSpaceError
    from node.sessions.recording.recorder import Recorder
    from node.sharing.host.desktop import POLICY_S, SharedDesktop
    from node.sharing.host.device_visit import DeviceVisit
    from node.sharing.host.host_commands import HostCommand, HostCommandHandler, log_host_command
    from node.sharing.host.observer import ShareObserver
    from node.sharing.host.request import ShareRequest
    from node.sharing.host.share import share
    from node.text.console import span
    from node.virtual_desktops.application.command import application_name
    from node.virtual_desktops.application.runs import request_run
    from node.virtual_desktops.application.supervision import SoleApplication
    from node.virtual_desktops.sandbox.storage_limit import SandboxStorage
    from node.wallet.child_keys import receive_keys
    from pipeline.child_channel import ChildChannel
    from pipeline.clock import wall_ms
    from pipeline.programs import enter
    from pipeline.proofs.rights import Right, known_rights
    from pipeline.proofs.wording import RESCUE, RUNNING_SINCE, Published, Wording, public_part
    from pipeline.stores import NoSpaceError

IDLE_WARNING_S: Final = 60
_FACTORS = {Factor.PASSWORD: "a password", Factor.TOTP: "a TOTP code", Factor.NODE_KEY: "its node key"}


class _VisitObserver(ShareObserver):
    def __init__(self, home: Home, channel: ChildChannel, order: VisitOrder, rescue: str) -> None:
        self._home = home
        self._actor = f"user:{getpass.getuser()}"
        self._channel = channel
        self._device = order.device
        self._order = order
        self._locker = order.locker
        self._rescue = rescue
        self._has_application_failed = False
        self._idle_s = order.device.idle_s
        self._idle_watch = trio.CancelScope()
        self._expires = order.device.expires
        self._rescue_ends = wall_ms() + 1000 * RESCUE_S if rescue and order.application else inf
        self._opened = trio.Event()
        self._commands: HostCommandHandler | None = None
        self.stop = trio.Event()
        self.handover = trio.Event()

    def closes_at(self) -> float:
        """Return when a time limit closes the programs of the virtual desktop."""
        return min(self._expires or inf, self._rescue_ends)

    def warn(self, message: str) -> None:
        EventLog().warning("device.visit", warning=message)

    def on_low_space(self, message: str) -> None:
        self.warn(message)
        queue_alert(self._home, Alert("VisitSpaceLow", f"visits are refused once they cannot be recorded. {message}"))

    def on_application_failed(self, message: str) -> None:
        self.warn(message)
        if not self._has_application_failed:  # the guest decides how often it fails
            self._has_application_failed = True
            queue_alert(self._home, Alert("ApplicationFailed", f"in a visit of “{self._device.name}”, {message}"))

    def on_start(self, session: SessionId) -> None:  # noqa: ARG002
        self._opened.set()

    def on_command(self, session: SessionId, command: HostCommand, has_succeeded: bool) -> None:
        """Log what someone at the machine has pressed on the indicator."""
        log_host_command(self._home, self._actor, session, command, has_succeeded)

    async def attend(self, commands: HostCommandHandler, recorder: Recorder, web_address: str) -> None:  # noqa: ARG002
        self._commands = commands
        await self._opened.wait()
        desktop = commands.desktop
        for notice in _notices(self._home, self._order, self._rescue):
            desktop.say(notice, is_notice=True)
        await self._channel.send(VisitSession(desktop.opening.session.hex(), self._rescue))
        async with bare_nursery() as nursery:
            nursery.start_soon(self._report_waiting, desktop)
            nursery.start_soon(self._report_admission, desktop)
            nursery.start_soon(self._limit_idling, desktop)
            why = await wait_for_ending(desktop, is_rescue=bool(self._rescue))
            nursery.cancel_scope.cancel()
        await self._report(VisitEnded(why))
        await self._end(why)

    async def _report(self, event: VisitEnded | GuestWaiting | GuestAdmitted) -> None:
        if self._order.rescue is not None:  # a 0.4.0 listener sends none, and fails on any message but the session
            await self._channel.send(event)

    async def _report_waiting(self, desktop: SharedDesktop) -> None:
        while not (waiting := desktop.guest_list.waiting):
            await desktop.wait_changed()
        await self._report(GuestWaiting(waiting[0].node.hex()))

    async def _report_admission(self, desktop: SharedDesktop) -> None:
        while not desktop.guests:
            await desktop.wait_changed()
        await self._report(GuestAdmitted())

    async def _limit_idling(self, desktop: SharedDesktop) -> None:
        """Apply the idle limit. A new one counts from when it arrives."""
        while True:
            with trio.CancelScope() as self._idle_watch:
                if self._idle_s:
                    await end_when_idle(desktop, self._idle_s, is_application=bool(self._order.application))
                await trio.sleep_forever()

    def on_link_declined(self, guest: NodeId) -> None:  # noqa: ARG002
        if self._commands is not None:
            self._commands.desktop.guest_list.close(DECLINED)
            self._commands.desktop.send_status()

    async def follow_orders(self) -> None:
        """Take on changes and notices, and end the visit when the listener says so or has gone."""
        while order := await self._channel.receive(IdleLimit, DeviceExpiry, AdmitDevice, VisitNotice, StopVisit):
            match order:
                case IdleLimit(idle_s):
                    self._idle_s = idle_s
                    self._idle_watch.cancel()
                case DeviceExpiry(expires):
                    self._expires = expires
                case AdmitDevice() if self._commands:
                    self._commands.desktop.stop_asking()
                case VisitNotice(notice) if self._commands:
                    self._commands.desktop.say(notice, is_notice=True)
                case StopVisit(why, is_handed_over):
                    if is_handed_over:
                        self.handover.set()
                    await self._end(why)
                    return
                case _:  # the listener sends nothing else before the session has started
                    pass
        await self._end_without_listener()

    async def follow_signals(self, signals: AsyncIterator[int]) -> None:
        """Seal the session when the listener is killed."""
        await anext(signals)
        await self._end_without_listener()

    async def _end_without_listener(self) -> None:
        locker, self._locker = self._locker, ""
        await self._end(INTERRUPTED)
        with trio.CancelScope(shield=True):
            if locker and not await lock_again(self._order.variables, locker):
                queue_alert(self._home, unlocked_alert(self._device))

    async def _end(self, why: str) -> None:
        if self._commands is not None:
            await self._commands.desktop.close(why)
        self.stop.set()


async def wait_for_ending(desktop: SharedDesktop, *, is_rescue: bool) -> str:
    """Return why the session's only guest cannot return to it, once recording on would serve nobody."""
    with trio.move_on_after(RESCUE_S if is_rescue else inf):
        while not (why := _final_refusal(desktop)):
            with trio.move_on_after(POLICY_S if desktop.policy.hours or desktop.policy.visit_s else inf):
                await desktop.wait_changed()
        return why
    return RESCUE_OVER


def _final_refusal(desktop: SharedDesktop) -> str:
    for guest in desktop.guest_list:
        return guest.ending or (UNANSWERED if guest.has_timed_out else desktop.grants.policy_refusal(guest.node))
    return ""


async def end_when_idle(desktop: SharedDesktop, idle_s: int, *, is_application: bool = False) -> None:
    """Warn a guest who does nothing, and then end the visit. Waiting for admission does not count."""
    while not desktop.guests:
        await desktop.wait_changed()
    node, warning_s = desktop.guests[0].node, min(IDLE_WARNING_S, idle_s / 2)
    loss = " The application is then closed, and unsaved work is lost." if is_application else ""
    desktop.note_activity()
    since = -inf
    while since != desktop.active_at:
        since = desktop.active_at
        await trio.sleep_until(since + idle_s - warning_s)
        if since == desktop.active_at:
            desktop.say(f"This visit ends in {span(1000 * warning_s)} unless you do something.{loss}", is_notice=True)
            await trio.sleep(warning_s)
    await desktop.end(node, f"this visit has ended, because you did nothing for {span(1000 * idle_s)}: sign in again")


def _quota_shortage(home: Home, device: AccessDevice) -> str:
    """Return why the visit of an owner's device has to exceed the quota; empty if it does not."""
    if not device.is_owner:
        return ""
    room, limit = LocalSessions.of(home).open_chunks_with_quota().available_space()
    return "store.quota_gb is used up" if limit == "quota" and room < SHORTAGE_BYTES else ""


def _notices(home: Home, order: VisitOrder, rescue: str) -> list[str]:
    """Return the messages with which the chat opens. The viewer shows the first one over the picture."""
    notices = list[str]()
    if rescue:
        notices.append(f"This rescue visit lasts at most {RESCUE_S // 60} minutes, because {rescue}. Free some space.")
    notices.append(order.notice)
    if order.device.is_owner and (warning := settings_warning(home)):
        notices.append(shorten(f"Correct config.toml: {warning}", 400))
    return [notice for notice in notices if notice]


def _notes(order: VisitOrder) -> tuple[Wording | Published, ...]:
    signed_in = device_note(order.device.name, _FACTORS[order.device.factor])
    if order.since is None or (order.application and not order.taken_over):
        return (signed_in,)
    return signed_in, RUNNING_SINCE(order.since)


def _application(order: VisitOrder, handover: trio.Event) -> SoleApplication | None:
    desktop = order.device.desktop
    if not desktop.application:
        return None
    name, run = application_name(desktop.application), partial(request_run, order.application, handover)
    return SoleApplication(name, order.variables["DISPLAY"], run, desktop.layout, handover)


async def _visit(home: Home, channel: ChildChannel, order: VisitOrder) -> None:
    home, device = home.with_last_valid_settings(), order.device
    secrets = receive_keys(home, order.keys)
    set_variables({name: order.variables.get(name) for name in SESSION_VARIABLES})
    rescue = order.rescue or _quota_shortage(home, device)
    is_virtual = order.since is not None
    rights = known_rights(device.rights)
    request = ShareRequest(
        link=True,
        allow=tuple(right for right in rights if not (is_virtual and right is Right.SOUND)),
        admit="ask" if device.needs_admission else "auto",
        audit_programs=home.config().audit,
        policy=device.policy,
        sound="off" if is_virtual else "desktop" if Right.SOUND in rights else None,
        indicator=not is_virtual,
    )
    listening = socket.socket(fileno=order.listener)
    listening.set_inheritable(False)
    storage = SandboxStorage(desktop_files(home, device.id), device.desktop.storage_bytes)
    observer = _VisitObserver(home, channel, order, rescue)
    visit = DeviceVisit(
        order.address,
        trio.SocketListener(trio.socket.from_stdlib_socket(listening)),
        order.secret,
        NodeId(bytes.fromhex(device.credential)) if device.factor is Factor.NODE_KEY else None,
        _notes(order) + ((public_part(f"{RESCUE}, because {rescue}", RESCUE),) if rescue else ()),
        is_virtual,
        order.gateway,
        application=_application(order, observer.handover),
        is_rescue=bool(rescue),
        transfers=transfer_directory(home, device),
        transfers_on_desktop=open_transfers(home, device, is_virtual=is_virtual),
        upload_room=storage.room if device.desktop.has_sandbox else None,
        account=device.desktop.account if is_virtual else "",
        no_space_ending=no_space_ending(device),
        closes_at=observer.closes_at,
    )
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        async with visit.listener, bare_nursery() as nursery:
            nursery.start_soon(observer.follow_orders)
            nursery.start_soon(inhibit_sleep, observer.warn)
            nursery.start_soon(observer.follow_signals, signals)
            try:
                result = await share(home, secrets, request, observer=observer, stop=observer.stop, device=visit)
            except NoRecordingSpaceError as error:  # the cause gives it the identifier that the listener knows
                raise UnavailableError(str(error)) from NoSpaceError()
            nursery.cancel_scope.cancel()
    if not result.recording.complete:
        raise UnavailableError(f"the recording has ended early: {result.recording.reason}")
    await channel.send(VisitSession(result.recording.session.hex()))


if __name__ == "__main__":
    enter(run_child, VisitOrder, _visit)
