"""Carries guests' input from their messages to the desktop, as `node.sharing.input.input_queue` decides."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import Any, Final, Protocol

import trio

from consensus.ids import NodeId
from node.sharing.clipboards.clipboard import Clipboard
from node.sharing.clipboards.paste_check import PasteCheck
from node.sharing.connections.broadcast import Broadcast
from node.sharing.connections.guest_list import GuestList
from node.sharing.connections.guest_rights import INPUT, Grants
from node.sharing.connections.guests import Guest
from node.sharing.input.events import DesktopState, InputEvent, InputRefusedError, Stamp, parse_actions
from node.sharing.input.injector import STALL_S, InputInjector
from node.sharing.input.input_queue import AGE_MAX_S, INTERRUPTED, LATE_S, NOT_ON_CLIPBOARD, Apply, InputQueue, Lose
from node.sharing.input.input_stream import FETCH, InputStream, UnnumberedStream
from node.sharing.protocol import BadMessageError, SharingMessageKind
from pipeline.proofs.rights import CONTROL, Right
from pipeline.sources.x11.display import DisplayClosedError

POLL_S: Final = (0.002, 0.2)
"""The first and the longest interval at which waiting input is tried again."""
FRESH_S: Final = 0.4
"""A review does not repeat an observation of the desktop that is younger. Every event brings one of its own."""
WATCH_S: Final = 0.6
"""The longest time between observations while a guest has control."""
STREAM_CHARACTERS_MAX: Final = 64
DISCONNECTED: Final = "the connection was interrupted"
NOT_PASTED: Final = "the program did not fetch what was pasted"


class InputTarget(Protocol):
    """What guests' input needs from a shared desktop."""

    guests: list[Guest]
    guest_list: GuestList
    grants: Grants
    clipboard: Clipboard
    pastes: PasteCheck
    broadcast: Broadcast
    audit: Callable[..., None]

    def note(self, guest: Guest, kind: str, **fields: object) -> None:
        """Write a guest's action to the audit trail."""

    def rights_of(self, guest: Guest) -> dict[str, object]:
        """Return the content of a RIGHTS message for a guest."""

    async def paste(self, guest: Guest, text: str) -> bool:
        """Put a guest's text on the clipboard, and return whether it is there."""


class GuestInput:
    """The input of a desktop's guests. A guest's stream outlives the connection, so that it can be resumed."""

    def __init__(
        self,
        desktop: InputTarget,
        injector: InputInjector,
        in_thread: Callable[[Callable[[], Any]], Awaitable[Any]],
    ) -> None:
        self.queue = InputQueue()
        self._desktop = desktop
        self._injector = injector
        self._in_thread = in_thread
        self._streams = dict[NodeId, InputStream]()
        self._stepping = trio.Lock()
        """Held from a decision until its outcome is noted, so that an acknowledgement is exact."""
        self._observed_at = -inf
        self._wakeups = dict[Guest, trio.Event]()
        self._reported = dict[Guest, dict[str, object]]()
        """The last acknowledgement on each connection that takes them."""

    # ------------------------------------------------------------------ messages

    def receive(self, guest: Guest, fields: dict[str, Any]) -> list[InputEvent]:
        """Queue a numbered entry, and return its events. Raises BadMessageError."""
        name, now = fields.get("stream"), trio.current_time()
        if not isinstance(name, str) or not 0 < len(name) <= STREAM_CHARACTERS_MAX:
            raise BadMessageError("the guest's input does not name its stream")
        stream = self._streams.get(guest.node)
        if stream is None or stream.name != name:
            self._replace(guest, stream := InputStream(name, now))
        events = list[InputEvent]()
        match fields:
            case {"epoch": int(epoch), "n": int(number), "at": int(at), "seen": int(seen), "do": list(actions)}:
                events += parse_actions(actions)
                seen_at = self.queue.frame_time(seen) if seen else stream.opened_at
                stream.receive(epoch, number, events, self._stamp(guest, seen_at, at % 2**53 / 1000))
                self._reported.setdefault(guest, {})
            case {"do": _}:
                raise BadMessageError("an entry of the guest's input is incomplete")
            case _:
                self._reported[guest] = {}
        self._report(guest)
        self._wake(guest)
        return events

    def receive_unnumbered(self, guest: Guest, actions: list[Any]) -> None:
        """Queue a message of an older viewer. The frame that it acknowledged last shows whether it was held up."""
        stream, now = self._streams.get(guest.node), trio.current_time()
        if not isinstance(stream, UnnumberedStream):
            self._replace(guest, stream := UnnumberedStream(now))
        events = [*parse_actions(actions)]
        seen_at = self.queue.frame_time(guest.shown) if guest.shown else now
        stamp = self._stamp(guest, seen_at if now - seen_at > LATE_S else now)
        if self.queue.may_have_hole(stream, now):
            stamp = stamp._replace(refusals={**stamp.refusals, Right.KEYBOARD: INTERRUPTED})
        stream.receive_next(events, stamp)
        self._report(guest)
        self._wake(guest)

    def refuse_upload(self, node: NodeId) -> None:
        """Note that a pasted upload is not on the clipboard, so that its shortcut would paste something else."""
        if stream := self._streams.get(node):
            stream.is_upload_refused = True

    def lost_keys(self, guest: Guest) -> dict[str, object]:
        """Return the field of RIGHTS from which an older viewer learns of a loss."""
        stream = self._streams.get(guest.node)
        return stream.progress() if isinstance(stream, UnnumberedStream) else {"total": 0, "reason": ""}

    def _stamp(self, guest: Guest, seen_at: float, made_at: float | None = None) -> Stamp:
        held = self._desktop.grants.held(guest.node)
        return Stamp(trio.current_time(), seen_at, self._refusals(guest), held, made_at)

    def _replace(self, guest: Guest, stream: InputStream) -> None:
        former = self._streams.get(guest.node)
        self._streams[guest.node] = stream
        self._reported.pop(guest, None)
        if former and any((loss := former.count_waiting(DISCONNECTED))[1:]):
            self._desktop.note(guest, "input_lost", **loss._asdict())

    def _report(self, guest: Guest) -> None:
        stream = self._streams[guest.node]
        progress = stream.progress()
        if isinstance(stream, UnnumberedStream):
            if progress["total"] and progress != self._reported.get(guest):
                self._reported[guest] = progress
                guest.enqueue(SharingMessageKind.RIGHTS, self._desktop.rights_of(guest))
        elif progress != self._reported.get(guest, progress):
            self._reported[guest] = progress
            copies = {"copies": self._desktop.clipboard.copies} if self._has_control(guest) else {}
            guest.acknowledge_input(progress | copies)

    # ------------------------------------------------------------------ changes on the desktop

    def review(self) -> None:
        """Look at all waiting input again, and at the desktop. Call it after any change, and a few times a second."""
        grants, now = self._desktop.grants, trio.current_time()
        is_blocked = bool(grants.input_refusal(despite_gap=not self._injector.needs_video))
        self.queue.note_recording(now, has_gap=bool(grants.missing), is_blocked=is_blocked)
        is_due = now - self._observed_at >= FRESH_S or self._injector.owner_is_active
        for guest in self._desktop.guests:
            self._wake(guest, is_due=is_due or self._is_pending(guest))
        for node, stream in self._streams.items():
            if stream.waiting and not any(guest.node == node for guest in self._wakeups):
                self._expire(node, stream)

    async def release(self) -> None:
        """Wait for the event that is being applied, and cancel a drag that its guest may not or cannot finish."""
        with suppress(DisplayClosedError):  # the session is ending
            await self._in_thread(lambda: None)
            if reason := self._drag_refusal():
                self.queue.cancel_drag(reason)
                await self._in_thread(self._injector.cancel)

    def _drag_refusal(self) -> str:
        if (stream := self.queue.dragging) is None:
            return ""
        guest = next((guest for guest in self._desktop.guests if self._streams.get(guest.node) is stream), None)
        if guest is None or trio.current_time() - max(guest.heard_at, stream.heard_at) > AGE_MAX_S:
            return DISCONNECTED
        return self._refusal(guest, Right.MOUSE)

    def _expire(self, node: NodeId, stream: InputStream) -> None:
        """Discard the waiting input of a guest who has left, once the guest cannot return in time."""
        listed, now = self._desktop.guest_list.get(node), trio.current_time()
        is_over = listed is None or listed.ending or self.queue.has_expired(stream, now)
        if is_over and any(stream.count_waiting(DISCONNECTED)[1:]):
            self._desktop.audit("input_lost", node=node.hex(), **stream.close(DISCONNECTED, now)._asdict())

    def _wake(self, guest: Guest, *, is_due: bool = True) -> None:
        if stream := self._streams.get(guest.node):
            stream.round_trip = guest.lag_ms / 1000
            if stream.waived:
                stream.waived -= self._desktop.grants.held(guest.node)
        if is_due and guest in self._wakeups:
            self._wakeups[guest].set()

    def _refusal(self, guest: Guest, right: Right) -> str:
        return self._desktop.grants.refusal(guest.node, right, despite_gap=not self._injector.needs_video)

    def _refusals(self, guest: Guest) -> dict[Right, str]:
        return {right: self._refusal(guest, right) for right in INPUT}

    # ------------------------------------------------------------------ delivery

    async def serve(self, guest: Guest) -> None:
        """Apply the input of one connection until cancelled. Raises BadMessageError."""
        progressed_at = trio.current_time()
        try:
            while True:
                wakeup = self._wakeups[guest] = trio.Event()
                if await self._deliver_due(guest):
                    progressed_at = trio.current_time()
                with trio.move_on_at(self._next_attempt(guest, progressed_at)):
                    await wakeup.wait()
        finally:
            del self._wakeups[guest]
            self._reported.pop(guest, None)

    async def deliver(self, guest: Guest) -> None:
        """Apply a leaving guest's input until the rest has to wait for the desktop. Raises BadMessageError."""
        await self._deliver_due(guest)
        while self._is_pending(guest) and (due_at := self._streams[guest.node].pauses.due_at) > trio.current_time():
            await trio.sleep_until(due_at)
            await self._deliver_due(guest)

    async def _deliver_due(self, guest: Guest) -> bool:
        """Apply a guest's input until the rest has to wait, and return whether any was."""
        has_progressed = False
        is_due = self._is_pending(guest) or (guest in self._desktop.guests and self._has_control(guest))
        while is_due:
            async with self._stepping:
                if not await self._step(guest):
                    break
            has_progressed, is_due = True, self._is_pending(guest)
        return has_progressed

    def _next_attempt(self, guest: Guest, progressed_at: float) -> float:
        if not self._is_pending(guest):
            return trio.current_time() + WATCH_S
        now, due_at = trio.current_time(), self._streams[guest.node].pauses.due_at
        shortest, longest = POLL_S
        poll_at = now + max(shortest, min((now - progressed_at) / 8, longest))
        return min(poll_at, due_at) if due_at > now else poll_at

    def _has_control(self, guest: Guest) -> bool:
        return bool(CONTROL & self._desktop.grants.held(guest.node))

    def _is_pending(self, guest: Guest) -> bool:
        stream = self._streams.get(guest.node)
        return stream is not None and guest in self._desktop.guests and self.queue.is_pending(stream)

    async def _step(self, guest: Guest) -> bool:
        if self._drag_refusal():
            await self.release()
        asked_at = trio.current_time()
        try:
            state = await self._in_thread(self._injector.observe)  # a desktop that hangs blocks here, while input ages
        except DisplayClosedError:  # the recorder ends the session, and says why
            state = DesktopState(is_visible=False)
        if (halted_s := trio.current_time() - asked_at) > STALL_S:
            for waiting in self._streams.values():
                waiting.pauses.postpone(halted_s)
        self._observed_at = trio.current_time()
        self.queue.observe(state, self._observed_at)
        if (stream := self._streams.get(guest.node)) is None or guest not in self._desktop.guests:
            return False
        step = self.queue.next_step(stream, self._refusals(guest), trio.current_time())
        is_applied = False
        if isinstance(step, Apply):
            try:
                for _ in range(await self._apply(guest, stream, step.event)):
                    is_applied = True
                    self.queue.note_applied(stream, step, trio.current_time())
            except InputRefusedError as error:
                step = Lose(str(error))
        if isinstance(step, Lose):
            await self._lose(guest, stream, step.reason)
        elif step and is_applied and not step.is_queued:
            await self._step(guest)  # in the same turn, or two guests would take the pointer from each other for ever
        self._report(guest)
        return is_applied

    async def _apply(self, guest: Guest, stream: InputStream, event: InputEvent) -> int:
        """Apply an event or the batch that it starts, and return how many are done. Raises InputRefusedError."""
        desktop = self._desktop
        desktop.broadcast.note_input()
        if event is not FETCH and not await desktop.pastes.prepare(guest.node, event):
            return 0
        if event is FETCH:
            try:
                is_fetched = await desktop.clipboard.wait_until_pasted()
            except trio.Cancelled:  # the clipboard withdraws the text
                stream.interruption = DISCONNECTED
                raise
            if not is_fetched:
                raise InputRefusedError(NOT_PASTED)
        elif event.kind == "p":
            if not await desktop.paste(guest, stream.pasted + event.values[0]):
                raise InputRefusedError(NOT_ON_CLIPBOARD)
        else:
            coming = stream.coming_keysyms() if event.kind == "k" else []
            batch = self.queue.batch(stream, trio.current_time()) if event.is_character else []

            def inject() -> int:
                if guest not in desktop.guests or self._refusal(guest, event.right):
                    return 0
                self._injector.act_for(guest.node.hex())
                if len(batch) > 1:
                    return self._injector.type_batch(batch, coming)
                return self._injector.apply(event, coming)

            return int(await self._in_thread(inject))
        return 1

    async def _lose(self, guest: Guest, stream: InputStream, reason: str) -> None:
        loss = stream.close(reason, trio.current_time())
        if self.queue.dragging in {None, stream}:
            self.queue.cancel_drag()
            with trio.CancelScope(shield=True), suppress(DisplayClosedError):
                await self._in_thread(self._injector.cancel)
        self._desktop.note(guest, "input_lost", **loss._asdict())
