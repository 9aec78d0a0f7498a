"""A shared desktop during its recording, and its connected guests.

    recorder ── each recorded frame ──────→ SharedDesktop ──→ guest: frames, as fast as the connection allows
             ←── frame rate, keyframes ──                 ←── guest: input ──→ injected if the owner allows it

A guest sees exactly the bytes that are recorded. A guest's slow connection lowers the recorded frame rate. An
observer's does not: the observer skips to the next keyframe instead. Input is injected only while video is being
recorded. guest_list.py knows who the guests are, guest_rights.py what they may do, entrance.py lets them in, and
guest_messages.py handles what they send.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from math import inf
from typing import Final, TypeVar

import trio

from consensus.ids import Millis, NodeId
from node.sharing.clipboards.clipboard import Clipboard
from node.sharing.clipboards.paste_check import PasteCheck
from node.sharing.connections.broadcast import Broadcast, FrameControl
from node.sharing.connections.chat import Chat, chat_text
from node.sharing.connections.guest_input import GuestInput
from node.sharing.connections.guest_list import ENDED, WAITING, GuestList, ListedGuest
from node.sharing.connections.guest_rights import Grants, GuestChannel, Level
from node.sharing.connections.guests import Guest
from node.sharing.input.injector import InputInjector
from node.sharing.policies.policy import UNRESTRICTED, focused_classes, matches_any
from node.sharing.protocol import BadMessageError, SharingMessageKind
from node.tor.reachability import Reachability
from pipeline.proofs.manifest import Opening, Participant
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import CONTROL, Right, known_rights
from pipeline.proofs.wording import OTHER_APPLICATION, Wording
from pipeline.sources.x11.monitors import Monitor
from pipeline.stream import Fragment

T = TypeVar("T")

PACE_S: Final = 0.25
QUIET_S: Final = 0.6
"""Guests are checked with the first frame after PACE_S, which needs no wake-up of its own, or else after QUIET_S."""
SUBMITTING_S: Final = 5.0
"""The owner's chat can be on the shared screen. A guest's key or click may take this long to send a message there."""
STATUS_S: Final = 5.0
"""Interval at which guests are sent their connection's latency."""
POLICY_S: Final = 1.0
"""Interval at which idle connections are checked against the policy's hours."""
REPLACED: Final = "you have connected to this desktop again from somewhere else"


class SharedDesktop:
    """The invitations, the connected guests and their rights. Guests may do nothing until the owner allows it."""

    def __init__(
        self,
        opening: Opening,
        pacing: FrameControl,
        hands: InputInjector,
        clipboard: Clipboard,
        fps: int,
        now: Callable[[], Millis],
        audit: Callable[..., None],
        participants: list[Participant],
        policy: Policy = UNRESTRICTED,
        signed: bytes = b"",
        breach: Callable[[Wording, str], None] = lambda _reason, _detail: None,
        *,
        archives: Sequence[str] = (),
        refusals: Mapping[Right, str] | None = None,
        resize: Callable[[int, int], None] | None = None,
        on_used_up: Callable[[Right], None] = lambda _right: None,
        asks: bool = False,
    ) -> None:
        """Create the state of one shared session, with no guests yet.

        `audit` is called with the kind and the fields of each audit event. Admitted guests are appended to
        `participants`. `signed` is the signed policy, as sent to guests. `breach` is called to end the session if the
        policy is violated. `refusals` explains the rights that the devices cannot provide. `resize` requests a new
        size without blocking. `on_used_up` is called when a right that was allowed once has ended. With `asks`,
        each guest waits for `admit`.
        """
        self.opening = opening
        self.participants = participants
        self.guest_list = GuestList(audit, asks=asks)
        self.grants = Grants(self.guest_list, policy, now, audit, refusals or {})
        self.refusal = self.grants.refusal
        self.guests = list[Guest]()
        """The connections of the guests who are in."""
        self.lobby = list[Guest]()
        """The connections of the guests who wait for the owner."""
        self.allowed = self.grants.allowed
        self.signed = signed
        self.archives = archives
        """The names of the archives that get the recording."""
        self.breach = breach
        self._front = ""
        self.broadcast = Broadcast(self.guests, pacing, fps, partial(self.recipients, GuestChannel.VIDEO))
        self._hands = hands
        self.clipboard = clipboard
        self.pastes = PasteCheck(clipboard)
        self.now = now
        self.audit = audit
        self.input = GuestInput(self, hands, self._in_input_thread)
        self.received = dict[NodeId, dict[str, int]]()
        """Each node's last connection that delivered input, and its message count. Older viewers resend the rest."""
        self._monitors: list[Monitor] | None = None
        """The monitors, or None if they must be queried again."""
        self.changed = trio.Event()
        """Set, and replaced, when guests, rights or requests change."""
        self._one_at_a_time = trio.CapacityLimiter(1)
        self._on_used_up = on_used_up
        self.pointers = dict[NodeId, tuple[int, int]]()
        """Where guests point, in the coordinates of their mouse events."""
        self.pointed = trio.Event()
        """Set, and replaced, when `pointers` changes."""
        self.resize = resize
        self.reachability: Reachability | None = None
        """Whether the session's links work; None if it has no address of its own."""
        self.chat = Chat(partial(self.recipients, GuestChannel.CHAT), now)
        self.active_at = 0.0
        """When a guest last typed, pointed, chatted or moved a part of a file, by trio's clock."""
        self._checked_at = 0.0
        """When the guests were last checked."""
        self._until_check = trio.CancelScope()

    @property
    def policy(self) -> Policy:
        """The session's policy."""
        return self.grants.policy

    @property
    def connections(self) -> list[Guest]:
        """The connections of all guests, admitted or waiting."""
        return [*self.guests, *self.lobby]

    @property
    def reused(self) -> int:
        """How often someone has presented a link or an invitation that someone else had used."""
        return self.guest_list.reused

    @property
    def possible(self) -> list[Right]:
        """The rights that the owner can allow in this session."""
        return [right for right in known_rights(self.policy.rights) if right not in self.grants.refusals]

    # ------------------------------------------------------------------ the owner's commands

    def has_working_guest(self) -> bool:
        """Return whether a guest is connected who does more than watch."""
        return any(not guest.watches for guest in self.guests)

    def may_guest_return(self) -> bool:
        """Return whether the visit of any listed guest has not ended."""
        return any(not guest.ending for guest in self.guest_list)

    def is_recorded(self) -> bool:
        """Return whether frames are being recorded."""
        return self.broadcast.number > 0 and not (self.grants.is_paused or self.grants.missing)

    def invite(self, lasts_ms: int, *, watches: bool = False) -> tuple[bytes, Millis]:
        """Create an invitation for the first node that presents it. Return its secret and its expiry time."""
        expires = Millis(self.now() + lasts_ms)
        return self.guest_list.invite(expires, watches=watches), expires

    def admit(self, guest: ListedGuest, level: Level | None = None) -> None:
        """Admit a guest with the rights of a level, or else with the session's. Raises UsageError."""
        self.guest_list.approve(guest, **{"level": level} if level else {})
        if level:
            self.grants.give(guest.node, level)
        self.send_status()

    def stop_asking(self) -> None:
        """Admit the guests who have agreed to the recording, and later ones as soon as they have."""
        self.guest_list.asks = False
        for guest in self.guest_list:
            if guest.signature and not (guest.is_approved or guest.ending):
                self.admit(guest)

    def allow(self, right: Right, *, yes: bool = True, once: bool = False, node: NodeId | None = None) -> None:
        """Allow or deny a right at once, optionally for one use or one guest. Raises PolicyViolationError."""
        if self.grants.change(right, yes=yes, once=once, node=node):
            self.send_status()

    def say(self, text: str, *, is_notice: bool = False) -> None:
        """Send the guests a chat message from the owner, or a notice of the machine. Raises UsageError."""
        text = chat_text(text)
        doubt = {"after_guest_input": True} if not is_notice and self.broadcast.idle_s < SUBMITTING_S else {}
        self.audit("chat", node="owner", text=text, **doubt)
        self.chat.post(None, text, is_notice=is_notice)
        self._wake()

    def dismiss_chat(self) -> None:
        """Note that the owner has read the guests' messages."""
        self.chat.unread.clear()
        self._wake()

    def suspend(self, *, is_confirming: bool) -> None:
        """Start or stop dropping guests' input while the owner answers a confirmation prompt."""
        self.grants.is_confirming = is_confirming
        self.send_status()

    def set_prompting(self, *, is_prompting: bool) -> None:
        """Start or stop dropping guests' input while a request is shown on the shared screen."""
        self.grants.is_prompting = is_prompting
        self.send_status()

    def set_withheld(self, reasons: dict[Right, str]) -> None:
        """Note which rights the owner's desktop blocks, and why."""
        if reasons != self.grants.withheld:
            self.grants.withheld = reasons
            self.send_status()

    def set_recording_state(self, *, is_paused: bool, missing: str) -> None:
        """Update the recorder's state. Guests may use the desktop only while it is being recorded."""
        if (is_paused, missing) != (self.grants.is_paused, self.grants.missing):
            self.grants.is_paused = is_paused
            self.grants.missing = missing
            self.send_status()

    def recipients(self, channel: Right | GuestChannel) -> list[Guest]:
        """Return the connections that may use a channel now."""
        return [guest for guest in self.guests if not self.refusal(guest.node, channel)]

    async def wait_until_refused(self, node: NodeId, channel: Right | GuestChannel, item: str = "") -> str:
        """Wait until a node may no longer use a channel, and return the reason."""
        while not (why := self.refusal(node, channel, item)):
            with trio.move_on_after(POLICY_S if self.policy.hours or self.policy.visit_s else inf):
                await self.changed.wait()
        return why

    async def wait_until_allowed(self, node: NodeId, channel: Right | GuestChannel) -> None:
        """Wait until a node may use a channel."""
        while self.refusal(node, channel):
            await self.changed.wait()

    async def wait_changed(self) -> None:
        """Wait until guests, rights, requests or the state of the recording may have changed."""
        await self.changed.wait()

    def spend(self, node: NodeId | None, right: Right, item: str = "") -> None:
        """Note that data has started to move, which ends a right that was allowed once for all but this item."""
        if self.grants.spend(node, right, item):
            self.send_status()
            self._on_used_up(right)

    def finish(self, node: NodeId, right: Right, item: str) -> None:
        """Note that an item has arrived, so that a right that was spent on it cannot fetch it again."""
        self.grants.finish(node, right, item)

    def process_audit(self, trail: bytes) -> None:
        """Inspect new audit trail lines. The session may end if an application that the policy forbids gets focus."""
        for self._front in focused_classes(trail):
            self._check_focused_application()

    def _check_focused_application(self) -> None:
        if self.guests and self.policy.ends and self._front and not matches_any(self._front, self.policy.applications):
            self.breach(
                OTHER_APPLICATION, f"{self._front} came to the front, which the session's policy does not allow"
            )

    async def enforce_time_limits(self) -> None:
        """Disconnect guests when the policy no longer admits them, until cancelled."""
        while True:
            while not (self.connections and (self.policy.hours or self.policy.visit_s)):
                await self.changed.wait()
            await trio.sleep(POLICY_S)
            for guest in self.connections:
                if why := self.grants.policy_refusal(guest.node):
                    await self.disconnect([guest], why)

    async def close(self, why: str = "the owner of the desktop has ended the session") -> None:
        """Revoke all invitations, and disconnect all guests with immediate effect."""
        self.guest_list.close(why)
        await self.disconnect(self.connections, why)

    async def end(self, node: NodeId, why: str = ENDED) -> None:
        """End a guest's visit with immediate effect, whether or not the guest is connected."""
        self.guest_list.end(node, why)
        self.grants.forget(node)
        await self.disconnect([guest for guest in self.connections if guest.node == node], why)

    async def disconnect(self, guests: Sequence[Guest], why: str) -> None:
        """Close connections with a reason. That alone does not keep their guests from returning."""
        self._dismiss(guests, why)
        self.send_status()  # a disconnected guest may still have file transfers
        await self.release()

    def _dismiss(self, guests: Sequence[Guest], why: str) -> None:
        for guest in guests:
            if guest in self.connections:
                guest.enqueue(SharingMessageKind.NO, why)
                self.leave(guest, why)

    # ------------------------------------------------------------------ video, sound and clipboard

    def show(self, fragment: Fragment) -> None:
        """Send a recorded frame to the viewers."""
        if self.broadcast.show(fragment):
            self._monitors = None
        if self.broadcast.number == 1:
            self._wake()  # `is_recorded` has changed
        self.input.queue.note_frame(self.broadcast.number, trio.current_time())
        if trio.current_time() - self._checked_at >= PACE_S:
            self._until_check.cancel()

    def refresh_monitors(self) -> None:
        """Send guests the list of monitors again, because it may have changed."""
        self._monitors = None
        self._until_check.cancel()

    async def serve_owner(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Send the video to the owner's remote viewer until cancelled. `send` must block while it is busy."""
        await self.broadcast.serve_owner(self.opening.identity, self.now(), send)

    def sound(self, fragment: Fragment) -> None:
        """Send a recorded sound fragment to the guests, if sound is allowed."""
        for guest in self.recipients(Right.SOUND):
            guest.enqueue_sound(fragment.data)

    async def share_clipboard(self, keep: Callable[[bytes], None]) -> None:
        """Send clipboard content to guests while copying is allowed, until cancelled.

        `keep` stores a copied image for guests to download.
        """

        def copied(text: str) -> None:
            if here := self.recipients(Right.COPY):
                self.audit("copy", characters=len(text), nodes=[guest.node.hex() for guest in here])
            for guest in here:
                guest.enqueue(SharingMessageKind.COPIED, text)
            for guest in here:
                self.spend(guest.node, Right.COPY)

        def announce(picture: dict[str, int]) -> None:
            for guest in self.recipients(Right.COPY):
                guest.enqueue(SharingMessageKind.PICTURE, picture)

        def pictured(picture: bytes) -> None:
            keep(picture)
            announce({"size": len(picture)})

        def may_leave() -> bool:
            return bool(self.recipients(Right.COPY))

        await self.clipboard.watch(may_leave, copied, pictured, lambda most: announce({"most": most}), self.send_status)

    async def monitor_guests(self) -> None:
        """Monitor the guests' connections and send them status updates, until cancelled."""
        status_at = trio.current_time()
        input_state = self._input_state()
        while True:
            with self._until_check:
                await trio.sleep(QUIET_S)
            self._until_check, self._checked_at = trio.CancelScope(), trio.current_time()
            self.input.review()
            self.pastes.observe(owner_is_active=self._hands.owner_is_active)
            if self._monitors is None:
                self._monitors = await self._in_input_thread(self._hands.monitors)
                for guest in self.recipients(GuestChannel.VIDEO):
                    self._send_monitors(guest)
            if trio.current_time() - status_at >= STATUS_S or self._input_state() != input_state:
                status_at = trio.current_time()
                input_state = self._input_state()
                self.send_status()
            self.broadcast.adapt()

    def _input_state(self) -> dict[str, object]:
        """Return the desktop state needed by a guest who has keyboard or mouse access."""
        return {"copies": self.clipboard.copies, "owner_active": self._hands.owner_is_active}

    # ------------------------------------------------------------------ guests

    def redeem(self, secret: bytes, node: NodeId) -> ListedGuest:
        """Bind an invitation to a node, and return its guest. Raises GuestRefusedError."""
        try:
            listed = self.guest_list.redeem(secret, node, self.now(), self.grants.policy_refusal(node))
        finally:
            self._wake()
        if not listed.is_in:  # an observer who has become a guest
            self._dismiss([guest for guest in self.guests if guest.node == node], REPLACED)
        return listed

    def connect(self, guest: Guest, listed: ListedGuest) -> None:
        """Add the connection of a guest who has agreed, in place of any earlier one."""
        self._dismiss([former for former in self.connections if former.node == guest.node], REPLACED)
        self.guest_list.set_connected(listed, is_connected=True)
        self.lobby.append(guest)
        if listed.is_in:
            self.join(guest)
        else:
            self.send_status()

    def join(self, guest: Guest) -> None:
        """Move a connection out of the lobby, and start the video."""
        self.lobby.remove(guest)
        self.guests.append(guest)
        self._check_focused_application()
        self.audit("guest", node=guest.node.hex(), watches=guest.watches)
        self.send_status()
        self._send_monitors(guest)
        self.broadcast.join(guest)
        self.chat.replay(guest)

    def leave(self, guest: Guest, why: str = "") -> None:
        """Remove a connection. Single uses end with it: the guest's own, and the session's if it was the last.

        `why` is the guest's last message if the desktop has closed the connection.
        """
        was_in = guest in self.guests
        (self.guests if was_in else self.lobby).remove(guest)
        if listed := self.guest_list.get(guest.node):
            self.guest_list.set_connected(listed, is_connected=False)
        self.grants.asked = {key: at for key, at in self.grants.asked.items() if key[0] != guest.node}
        self.audit("left", node=guest.node.hex(), **({"reason": why} if why else {}))
        if was_in:
            for right in self.grants.single_uses(guest.node):
                self.spend(guest.node, right)
            for right in () if self.guests else sorted(self.grants.once):
                self.spend(None, right)
        self.point(guest.node, None)
        self.send_status()

    def point(self, node: NodeId, position: tuple[int, int] | None) -> None:
        """Move or hide a guest's pointer."""
        if self.pointers.pop(node, None) or position:
            self.pointers |= {node: position} if position else {}
            self.pointed.set()
            self.pointed = trio.Event()

    def note(self, guest: Guest, kind: str, **fields: object) -> None:
        """Write a guest's action to the audit trail. Raises BadMessageError if the guest exceeds the rate limit."""
        if not guest.may_be_noted():
            raise BadMessageError("this guest's actions exceed the rate limit of the audit trail")
        self.audit(kind, node=guest.node.hex(), **fields)

    def note_activity(self) -> None:
        """Note that a guest has done something. What a viewer sends by itself does not count."""
        self.active_at = trio.current_time()

    async def paste(self, guest: Guest, text: str) -> bool:
        """Put the text of a guest who may paste on the clipboard, and return whether it is. Raises BadMessageError."""
        if not text:  # it would only erase the owner's clipboard
            return False
        self.note(guest, "paste", characters=len(text))
        self.spend(guest.node, Right.PASTE)  # first, so that no other guest can use it meanwhile
        return await self.pastes.write(guest.node, text)

    async def release(self) -> None:
        """Cancel a drag that its guest cannot finish, for example after a right has been revoked."""
        await self.input.release()

    async def _in_input_thread(self, act: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(act, limiter=self._one_at_a_time)

    def _wake(self) -> None:
        self.changed.set()
        self.changed = trio.Event()

    def send_status(self) -> None:
        """Send the current state to the guests, and wake the tasks that wait for `changed`."""
        self._wake()
        self.input.review()
        self.grants.had_control |= any(map(self.recipients, CONTROL))
        for guest in self.connections:
            guest.enqueue(SharingMessageKind.RIGHTS, self.rights_of(guest))
            if self.refusal(guest.node, GuestChannel.POINTER):
                self.point(guest.node, None)
            if self.grants.is_paused and not guest.gets_frames:  # xrdp would keep showing the desktop
                guest.hang_up()

    def rights_of(self, guest: Guest) -> dict[str, object]:
        """Return the content of a RIGHTS message for a guest."""
        grants = self.grants
        common = {"possible": self.possible, "since": guest.since, "ms": guest.lag_ms}
        if guest in self.lobby:
            return {**common, "allowed": [], "asked": [], "guests": 0, "missing": WAITING, "waiting": True}
        held = grants.held(guest.node)
        has_control, lost_keys = CONTROL & held and guest in self.guests, self.input.lost_keys(guest)
        refused = {right: why for right, why in grants.withheld.items() if right in held} | grants.refusals
        return {
            **common,
            "allowed": [] if guest.watches else sorted(right for right in held if not self.refusal(guest.node, right)),
            **({"refused": refused} if refused else {}),
            **({"circuits": len(guest.circuits)} if len(guest.circuits) > 1 else {}),
            "asked": [right for node, right in grants.asked if node == guest.node],
            "guests": len(self.guests),
            "missing": grants.suspension if grants.is_paused else grants.missing,
            **({"suspended": grants.suspension, "paused": grants.is_paused} if grants.suspension else {}),
            **(self._input_state() if has_control else {}),
            **({"lost_keys": lost_keys} if has_control or lost_keys["total"] else {}),
        }

    def _send_monitors(self, guest: Guest) -> None:
        if self._monitors is not None:
            guest.enqueue(SharingMessageKind.MONITORS, [monitor._asdict() for monitor in self._monitors])
