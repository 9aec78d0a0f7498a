"""A shared desktop during its recording, and its connected guests.

    recorder ── each recorded frame ──────→ SharedDesktop ──→ guest: frames, as fast as the connection allows
             ←── frame rate, keyframes ──                 ←── guest: input ──→ injected if the owner allows it

A guest sees exactly the bytes that are recorded. Before the first frame, the guest's node signs a recording notice, and
the signature goes into the manifest. A guest's slow connection lowers the recorded frame rate. An observer's does not:
the observer skips to the next keyframe instead. Input is injected only while video is being recorded (grants.py).
"""

import json
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeVar

import trio

from consensus.ids import Millis, NodeId
from consensus.signing import KeyPair
from node.exits import UsageError
from node.net.nursery import bare_nursery
from node.sharing.admission import SECRET_BYTES, Invitations, ask_consent
from node.sharing.broadcast import Broadcast, FrameControl
from node.sharing.chat import Chat, chat_text
from node.sharing.clipboard import TEXT_BYTES_MAX, Clipboard
from node.sharing.deliveries import Deliveries
from node.sharing.file_transfer import TransferStream, parse_fields
from node.sharing.grants import CONTROL, Grants
from node.sharing.guests import Guest, GuestRefusedError, LinkGuest, display_name
from node.sharing.input_queue import InputInjector
from node.sharing.permissions import COPY, PASTE, RIGHTS, SOUND
from node.sharing.policy import UNRESTRICTED, focused_classes, guest_refusal, matches_any
from node.sharing.protocol import (
    BY_RDP,
    GUEST_BYTES_MAX,
    GUESTS_MAX,
    BadMessageError,
    SharingMessage,
    SharingMessageKind,
    SharingMessageReader,
)
from node.sharing.view_receipts import receipt_fields, verify_view_receipt
from pipeline.proofs.manifest import Opening, Participant, Role
from pipeline.proofs.policy import Policy, policy_digest
from pipeline.sources.monitors import Monitor
from pipeline.stream import Fragment

T = TypeVar("T")

PARTICIPANTS_MAX: Final = 64
"""The maximum number of participants in a manifest."""
HELLO_S: Final = 60.0
READ_S: Final = 600.0
"""Time allowed for a guest to read and accept the policy."""
GOODBYE_S: Final = 2.0
"""Time allowed for a guest who is being disconnected to send a last view receipt."""
PACE_S: Final = 0.25
QUIET_S: Final = 0.6
"""Guests are checked with the first frame after PACE_S, which needs no wake-up of its own, or else after QUIET_S."""
STATUS_S: Final = 5.0
"""Interval at which guests are sent their connection's latency."""
GAP_PATIENCE_S: Final = 3.0
"""How long input waits for the video to resume, so that a brief capture gap loses no keys."""


class SharedDesktop:
    """Tracks the invitations, the connected guests and their rights. Guests may do nothing until the owner allows
    it.
    """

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
        breach: Callable[[str], None] = lambda _what: None,
    ) -> None:
        """Create the state of one shared session, with no guests yet.

        `audit` is called with the kind and the fields of each audit event. Admitted guests are appended to
        `participants`. `signed` is the signed policy, as sent to guests. `breach` is called to end the session if the
        policy is violated.
        """
        self.opening = opening
        self.participants = participants
        self.policy = policy
        self.grants = Grants(policy, audit)
        self.guests = list[Guest]()
        self.allowed = self.grants.allowed
        self._signed = signed
        self._breach = breach
        self._came = dict[NodeId, Millis]()
        self._front = ""
        self._broadcast = Broadcast(self.guests, pacing, fps)
        self._hands = hands
        self._clipboard = clipboard
        self._now = now
        self._audit = audit
        self.invitations = Invitations()
        self._gap_patience = 0.0
        self._received = dict[NodeId, dict[str, int]]()
        """Each node's last connection that delivered input, and its message count. The viewer resends the rest."""
        self._monitors: list[Monitor] | None = None
        """The monitors, or None if they must be queried again."""
        self.changed = trio.Event()
        """Set, and replaced, when guests, rights or requests change."""
        self.streams = dict[SharingMessageKind, Callable[[NodeId, TransferStream, SharingMessage], Awaitable[None]]]()
        """Handlers for streams other than the main one, by the type of their first message."""
        self._one_at_a_time = trio.CapacityLimiter(1)
        self.by_rdp: Callable[..., Guest] | None = None
        """Creates the Guest for an RDP client. Raises GuestRefusedError."""
        self.used_up: Callable[[str], None] = lambda _right: None
        """Called when a right that was allowed once has ended."""
        self.refused_guest: Callable[[], None] = lambda: None
        """Called whenever a guest is refused."""
        self.keep_participants: Callable[[Sequence[Participant]], None] | None = None
        """Persists the participants before a new guest sees anything. Blocks, and raises OSError."""
        self.link_guests = dict[NodeId, LinkGuest]()
        """The guests whom the gateway has authenticated."""
        self.mark_link_guest: Callable[[NodeId], None] = lambda _node: None
        """Records for the manifest that a browser made a guest's key. Blocks, and raises OSError."""
        self.identity: KeyPair | None = None
        """The owner's key, which signs what guests are sent."""
        self.resize: Callable[[int, int], None] | None = None
        """Requests a new size for the desktop without blocking, if it can be resized."""
        self._chat = Chat(self.guests, now)
        self._checked_at, self._suspension = 0.0, ""
        """When the guests were last checked, and why their input was suspended then."""
        self._until_check = trio.CancelScope()

    @property
    def possible(self) -> list[str]:
        """The rights that the owner can allow in this session."""
        return [right for right in self.policy.rights if right not in self.grants.refusals]

    # ------------------------------------------------------------------ the owner's commands

    def invite(self, lasts_ms: int, *, watches: bool = False) -> tuple[bytes, Millis]:
        """Create an invitation for the first node that presents it. Return its secret and its expiry time."""
        expires = Millis(self._now() + lasts_ms)
        return self.invitations.add(expires, watches=watches), expires

    def allow(self, right: str, *, yes: bool = True, once: bool = False) -> None:
        """Allow or deny a right with immediate effect, optionally for one use. Raises PolicyViolationError."""
        if self.grants.change(self.policy, right, yes=yes, once=once):
            self._send_status()

    def say(self, text: str) -> None:
        """Send a chat message from the owner to the guests. Raises UsageError."""
        text = chat_text(text)
        self._audit("chat", node="owner", text=text)
        self._chat.post(None, text)

    def suspend(self, *, is_confirming: bool) -> None:
        """Start or stop dropping guests' input while the owner answers a confirmation prompt."""
        self.grants.is_confirming = is_confirming
        self._send_status()

    def set_prompting(self, *, is_prompting: bool) -> None:
        """Start or stop dropping guests' input while a request is shown on the shared screen."""
        self.grants.is_prompting = is_prompting
        self._send_status()

    def set_withheld(self, reasons: dict[str, str]) -> None:
        """Note which rights the owner's desktop blocks, and why."""
        if reasons != self.grants.withheld:
            self.grants.withheld = reasons
            self._send_status()

    def set_recording_state(self, *, is_paused: bool, missing: str) -> None:
        """Update the recorder's state. Guests may use the desktop only while it is being recorded."""
        if (is_paused, missing) != (self.grants.is_paused, self.grants.missing):
            # Input typed during a pause is never injected, nor is input for a picture that may have moved.
            if is_paused or self.grants.is_paused or self._hands.needs_video:
                self._gap_patience = trio.current_time()
            elif not self.grants.missing:
                self._gap_patience = trio.current_time() + GAP_PATIENCE_S
            self.grants.is_paused = is_paused
            self.grants.missing = missing
            self._send_status()

    def to_json(self) -> dict[str, Any]:
        """Describe the current state for the owner."""
        now = self._now()
        guests = sorted(self.guests, key=lambda guest: guest.since)
        return {
            "guests": [guest.to_json() for guest in guests],
            "asks": [{"node": node, "right": right, "at": at} for (node, right), at in self.grants.asked.items()],
            "allowed": [right for right in RIGHTS if right in self.allowed],
            "once": [right for right in RIGHTS if right in self.grants.once],
            "possible": list(self.policy.rights),
            "invitations": self.invitations.unused(now),
            "missing": self.grants.missing,
            "paused": self.grants.is_paused,
        }

    def is_guest(self, node: NodeId) -> bool:
        """Return whether a node is an admitted non-observer whose visit has not ended, even if it is disconnected."""
        return self.invitations.is_guest(node)

    def refusal(self, node: NodeId, right: str) -> str:
        """Return why a guest's node may not use a right, such as upload, now; an empty string if it may."""
        if not self.is_guest(node):
            return "only a current guest of this desktop may do that, and not an observer"
        if right not in self.allowed:
            return f"the desktop's owner has not allowed this ({right})"
        return "" if self.grants.may(right) else self.grants.withheld.get(right) or self.grants.suspension

    async def wait_until_refused(self, node: NodeId, right: str) -> str:
        """Wait until a node may no longer use a right, and return the reason."""
        while not (why := self.refusal(node, right)):
            await self.changed.wait()
        return why

    async def wait_changed(self) -> None:
        """Wait until guests, rights or requests may have changed."""
        await self.changed.wait()

    def note_use(self, right: str) -> None:
        """Note that a guest has used a right, and revoke it if it was allowed once."""
        if right in self.grants.once:
            self.allow(right, yes=False)
            self.used_up(right)

    def process_audit(self, trail: bytes) -> None:
        """Inspect new audit trail lines. The session may end if an application that the policy forbids gets focus."""
        for self._front in focused_classes(trail):
            self._check_focused_application()

    def _check_focused_application(self) -> None:
        if self.guests and self.policy.ends and self._front and not matches_any(self._front, self.policy.applications):
            self._breach(f"{self._front} came to the front, which the session's policy does not allow")

    async def enforce_time_limits(self) -> None:
        """Disconnect guests when the policy no longer admits them, until cancelled."""
        while True:
            while not (self.guests and (self.policy.hours or self.policy.visit_s)):
                await self.changed.wait()
            await trio.sleep(1)
            for guest in tuple(self.guests):
                if why := self._policy_refusal(guest.node):
                    await self._disconnect([guest], why)

    def _policy_refusal(self, node: NodeId) -> str:
        now = self._now()
        return guest_refusal(self.policy, node, self._came.get(node, now), now)

    async def close(self, why: str = "the owner of the desktop has ended the session") -> None:
        """Revoke all invitations, and disconnect all guests with immediate effect."""
        self.invitations.clear()
        await self._disconnect(self.guests, why)

    async def end(self, node: NodeId) -> None:
        """End a guest's visit with immediate effect, and revoke the guest's invitations."""
        self.invitations.revoke(node)
        connections = [guest for guest in self.guests if guest.node == node]
        await self._disconnect(connections, "the owner of the desktop has ended your visit")

    async def _disconnect(self, guests: Sequence[Guest], why: str) -> None:
        for guest in tuple(guests):
            guest.enqueue(SharingMessageKind.NO, why)
            self._leave(guest)
        self._send_status()  # a disconnected guest may still have file transfers
        await self.release()

    # ------------------------------------------------------------------ video, sound and clipboard

    def show(self, fragment: Fragment) -> None:
        """Send a recorded frame to the viewers."""
        if self._broadcast.show(fragment):
            self._monitors = None
        if trio.current_time() - self._checked_at >= PACE_S:
            self._until_check.cancel()

    def refresh_monitors(self) -> None:
        """Send guests the list of monitors again, because it may have changed."""
        self._monitors = None
        self._until_check.cancel()

    async def serve_owner(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Send the video to the owner's remote viewer until cancelled. `send` must block while the connection is
        busy.
        """
        await self._broadcast.serve_owner(self.opening.identity, self._now(), send)

    def sound(self, fragment: Fragment) -> None:
        """Send a recorded sound fragment to the guests, if sound is allowed."""
        if self.grants.may(SOUND):
            for guest in self.guests:
                guest.enqueue_sound(fragment.data)

    async def share_clipboard(self, keep: Callable[[bytes], None]) -> None:
        """Send clipboard content to guests while copying is allowed, until cancelled.

        `keep` stores a copied image for guests to download.
        """

        def copied(text: str) -> None:
            if self.grants.may(COPY) and (here := [guest for guest in self.guests if not guest.watches]):
                self._audit("copy", characters=len(text))
                for guest in here:
                    guest.enqueue(SharingMessageKind.COPIED, text)
                self.note_use(COPY)

        def announce(picture: dict[str, int]) -> None:
            for guest in self.guests if self.grants.may(COPY) else ():
                if not guest.watches:
                    guest.enqueue(SharingMessageKind.PICTURE, picture)

        def pictured(picture: bytes) -> None:
            keep(picture)
            announce({"size": len(picture)})

        may_leave = partial(self.grants.may, COPY)
        await self._clipboard.watch(
            may_leave, copied, pictured, lambda most: announce({"most": most}), self._send_status
        )

    async def monitor_guests(self) -> None:
        """Monitor the guests' connections and send them status updates, until cancelled."""
        status_at = trio.current_time()
        input_state = self._input_state()
        silent = set[Guest]()
        while True:
            with self._until_check:
                await trio.sleep(QUIET_S)
            self._until_check, self._checked_at = trio.CancelScope(), trio.current_time()
            before = silent
            silent = {guest for guest in self.guests if guest.is_silent and not guest.watches}
            was_suspended, self._suspension = self._suspension, self.grants.suspension
            if silent - before or (self._suspension and not was_suspended):  # a button's release would not arrive
                await self.release()
            if self._monitors is None:
                self._monitors = await self._in_input_thread(self._hands.monitors)
                for guest in self.guests:
                    self._send_monitors(guest)
            if trio.current_time() - status_at >= STATUS_S or self._input_state() != input_state:
                status_at = trio.current_time()
                input_state = self._input_state()
                self._send_status()
            self._broadcast.adapt()

    def _input_state(self) -> dict[str, Any]:
        """Return the desktop state needed by a guest who has keyboard or mouse access."""
        hands = self._hands
        return {
            "copies": self._clipboard.copies,
            "owner_active": hands.owner_is_active,
            "lost_keys": hands.lost_keys._asdict(),
        }

    # ------------------------------------------------------------------ guests

    async def serve(self, node: NodeId, stream: trio.abc.Stream) -> None:
        """Serve one stream from an authenticated node until it ends."""
        async with stream:
            reader = SharingMessageReader(stream.receive_some, GUEST_BYTES_MAX)
            # These errors mean that the guest disconnected or violated the protocol.
            with suppress(BadMessageError, ValueError, RecursionError, trio.BrokenResourceError):
                try:
                    with trio.fail_after(HELLO_S):
                        first = await reader.next()
                    if (serve := self.streams.get(first.kind)) is not None and self.is_guest(node):
                        await serve(node, TransferStream(stream, reader), first)
                        return
                    if first.kind is not SharingMessageKind.HELLO:
                        raise BadMessageError("the guest's connection did not start with a hello message")
                    with trio.fail_after(READ_S if self._signed else HELLO_S):
                        guest = await self._enter(node, stream, reader, first.content)
                except (GuestRefusedError, trio.TooSlowError) as error:
                    self.refused_guest()
                    why = str(error) or "the desktop timed out waiting for your answer: connect again"
                    await stream.send_all(SharingMessage(SharingMessageKind.NO, json.dumps(why).encode()).pack())
                    return
                if guest is not None:
                    await self._host(guest, reader)

    async def _enter(
        self, node: NodeId, stream: trio.abc.Stream, reader: SharingMessageReader, hello: bytes
    ) -> Guest | None:
        """Admit a guest. Return None for an RDP client that must retry after a pause. Raises GuestRefusedError."""
        secret = hello.removesuffix(BY_RDP) if len(hello) > SECRET_BYTES else hello
        watches = self.redeem(secret, node)
        guest = self._guest_factory(hello)(node, self._now(), stream.send_all, watches=watches)
        guest.link = self.link_guests.get(node)
        by_link = guest.link is not None and guest.link.in_browser
        if self.grants.is_paused and not guest.gets_frames:
            await stream.send_all(
                SharingMessage(SharingMessageKind.RIGHTS, json.dumps(self._rights_of(guest)).encode()).pack()
            )
            return None
        role = Role.OBSERVER if watches else Role.CLIENT
        if all((participant.role, participant.key) != (role, node) for participant in self.participants):
            if len(self.participants) >= PARTICIPANTS_MAX:
                raise GuestRefusedError(
                    "this recording has reached its maximum number of participants: "
                    "ask the owner to start a new session"
                )
            signature = await self._consent(node, stream, reader)
            self._check_entry(secret, node)  # only a guest who is admitted is named in the manifest
            await self._add_participant(Participant(role, node, signature), by_link=by_link)
        self._check_entry(secret, node)
        for former in [guest for guest in self.guests if guest.node == node]:
            # This is not delivered if the earlier connection is broken.
            former.enqueue(SharingMessageKind.NO, "you have connected to this desktop again from somewhere else")
            self._leave(former)
        of = self.opening
        if self.identity and guest.gets_frames:
            guest.deliveries = Deliveries(of, self.identity, node, guest.since, by_link=by_link)
        guest.enqueue(SharingMessageKind.WELCOME, self._welcome(guest))
        self._came.setdefault(node, guest.since)
        self.guests.append(guest)
        self._check_focused_application()
        self._audit("guest", node=node.hex(), watches=guest.watches)
        self._send_status()
        self._send_monitors(guest)
        self._broadcast.join(guest)
        return guest

    async def _add_participant(self, participant: Participant, *, by_link: bool) -> None:
        """Name a guest in the manifest, even if the recorder crashes. Raises GuestRefusedError."""
        try:
            if by_link:  # first, and without yielding, so that no manifest presents a browser's key as a node's
                self.mark_link_guest(NodeId(participant.key))
            self.participants.append(participant)
            if self.keep_participants:
                await trio.to_thread.run_sync(self.keep_participants, tuple(self.participants))
        except OSError as error:
            raise GuestRefusedError(
                f"the owner's disk cannot be written to ({error.strerror}): contact the owner"
            ) from error

    def _welcome(self, guest: Guest) -> dict[str, Any]:
        of = self.opening
        features = {"delivery": guest.deliveries, "chat": True, "resize": self.resize, "folders": self.streams}
        return {
            "watches": guest.watches,
            "network": of.network.hex(),
            "began": of.started,
            "received": self._received.get(guest.node, {"since": 0, "count": 0}),
            "owner": of.identity.hex(),
            "session": of.session.hex(),
            "guest": guest.node.hex(),
            "features": [name for name, is_offered in features.items() if is_offered],
        }

    def redeem(self, secret: bytes, node: NodeId) -> bool:
        """Bind an invitation to a node, and return whether it is for an observer. Raises GuestRefusedError."""
        return self.invitations.redeem(secret, node, self._now(), self._policy_refusal(node))

    def _check_entry(self, secret: bytes, node: NodeId) -> None:
        """Check that a guest can still be admitted: the owner may have ended the visit while it was pending."""
        self.redeem(secret, node)
        if sum(guest.node != node for guest in self.guests) >= GUESTS_MAX:
            raise GuestRefusedError(f"the limit of {GUESTS_MAX} guests has been reached: try again later")

    def _guest_factory(self, hello: bytes) -> Callable[..., Guest]:
        if len(hello) == SECRET_BYTES:
            return Guest
        if self.by_rdp is None:
            raise GuestRefusedError("this desktop is available only in a browser: run the command again without --rdp")
        return self.by_rdp

    async def _consent(self, node: NodeId, stream: trio.abc.Stream, reader: SharingMessageReader) -> bytes:
        """Obtain the node's signature on the recording notice."""
        of = self.opening
        if of.policy != (policy_digest(self.policy, of.network) if self._signed else bytes(32)):
            self._breach("the policy at work is not the one that the session was opened under")
            raise GuestRefusedError(
                "this desktop's policy differs from the one that the session started with, so the session is ending"
            )
        return await ask_consent(node, stream, reader, of, self._signed)

    async def _host(self, guest: Guest, reader: SharingMessageReader) -> None:
        try:
            async with bare_nursery() as nursery:

                async def serve() -> None:
                    await guest.serve()
                    nursery.cancel_scope.deadline = trio.current_time() + GOODBYE_S

                nursery.start_soon(serve)
                async for message in reader:
                    await self.handle_message(guest, message)
                nursery.cancel_scope.cancel()
        finally:
            if guest in self.guests:
                self._leave(guest)
                with trio.CancelScope(shield=True):
                    await self.release()

    def _leave(self, guest: Guest) -> None:
        self.guests.remove(guest)
        self.grants.asked = {key: at for key, at in self.grants.asked.items() if key[0] != guest.node}
        self._audit("left", node=guest.node.hex())
        for right in () if self.guests else tuple(self.grants.once):
            self.note_use(right)
        self._send_status()

    async def handle_message(self, guest: Guest, message: SharingMessage) -> None:
        """Handle a guest's message, as far as the guest's rights allow."""
        if message.kind in {SharingMessageKind.INPUT, SharingMessageKind.PASTE} and self.grants.missing:
            with trio.move_on_at(self._gap_patience):
                while self.grants.missing:
                    await self.changed.wait()
        if message.kind in {SharingMessageKind.INPUT, SharingMessageKind.PASTE} and guest in self.guests:
            guest.inputs += 1
            self._received[guest.node] = {"since": guest.since, "count": guest.inputs}
        match message.kind:
            case SharingMessageKind.RDP if guest in self.guests:
                await guest.handle_rdp_data(message.content)
            case SharingMessageKind.SHOWN:
                guest.acknowledge(int.from_bytes(message.content, "big"))
                self._broadcast.ask_for_keyframe([guest])
            case SharingMessageKind.HELLO if (
                name := display_name(message.content.decode(errors="replace"))
            ) != guest.name:
                self._note(guest, "name", name=name)
                guest.name = name
                self._send_status()
            case SharingMessageKind.INPUT if not guest.watches and guest in self.guests:
                done = json.loads(message.content)
                if isinstance(done, list):
                    await self._inject(guest, done)
                    if ["k", "v", "c"] in done or ["k", "v", "cs"] in done:
                        await self._clipboard.wait_until_pasted()
            case SharingMessageKind.PASTE if PASTE not in self.allowed:
                self._request_right(guest, PASTE)
            case SharingMessageKind.PASTE if self.grants.may(PASTE) and not guest.watches and guest in self.guests:
                text = message.content.decode()
                if len(message.content) <= TEXT_BYTES_MAX:
                    self._note(guest, "paste", characters=len(text))
                    await self._clipboard.put(text)
                    self.note_use(PASTE)
            case SharingMessageKind.RECEIPT:
                await self._keep_receipt(guest, json.loads(message.content))
            case SharingMessageKind.ASK:
                self._request_right(guest, message.content.decode())
            case _ if guest in self.guests:
                self._handle_optional(guest, message)
            case _:
                pass

    def _handle_optional(self, guest: Guest, message: SharingMessage) -> None:
        """Handle a message of one of the features that WELCOME offers."""
        match message.kind:
            case SharingMessageKind.OPTIONS if isinstance(wanted := json.loads(message.content), list):
                if "delivery" in wanted:
                    guest.request_statements()
                if "chat" in wanted:
                    self._chat.subscribe(guest)
            case SharingMessageKind.CHAT:
                try:
                    text = chat_text(message.content.decode())
                except UsageError as error:
                    raise BadMessageError(str(error)) from error
                self._note(guest, "chat", text=text)
                self._chat.post(guest, text)
            case SharingMessageKind.RESIZE if self.resize and not self.grants.is_paused:
                size = parse_fields(message, width=int, height=int)
                if guest is next((other for other in self.guests if not other.watches), None):
                    self.resize(size["width"], size["height"])
            case _:
                pass

    async def _inject(self, guest: Guest, done: list[Any]) -> None:
        self._broadcast.note_input()
        may = self.grants.may if self._hands.needs_video else self.grants.may_inject
        if self.grants.missing and not self._hands.needs_video:
            done = [
                action for action in done if isinstance(action, list) and action[:1] == ["m"]
            ]  # wakes a blanked screen
        await self._in_input_thread(
            partial(self._hands.inject, done, lambda right: may(right) and guest in self.guests)
        )

    async def _keep_receipt(self, guest: Guest, fields: Any) -> None:
        if (receipt := verify_view_receipt(guest.node, self.opening, fields)) is not None:
            guest.signed += receipt.seen.frames
            self._note(guest, receipt.claim.domain, **receipt_fields(receipt.seen, receipt.signature))
            await guest.countersign(receipt)

    def _request_right(self, guest: Guest, right: str) -> None:
        if right in self.possible and right not in self.allowed and not guest.watches and guest in self.guests:
            self._note(guest, "ask", right=right)
            self.grants.asked.setdefault((guest.node, right), self._now())
            self._send_status()

    def _note(self, guest: Guest, kind: str, **fields: object) -> None:
        """Write a guest's action to the audit trail. Raises BadMessageError if the guest exceeds the rate limit."""
        if not guest.may_be_noted():
            raise BadMessageError("this guest's actions exceed the rate limit of the audit trail")
        self._audit(kind, node=guest.node.hex(), **fields)

    async def release(self) -> None:
        """Release the mouse buttons that guests are holding, for example after a right has been revoked."""
        await self._in_input_thread(self._hands.release)

    async def _in_input_thread(self, act: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(act, limiter=self._one_at_a_time)

    def _send_status(self) -> None:
        self.changed.set()
        self.changed = trio.Event()
        if self.grants.suspension != self._suspension:
            self._until_check.cancel()
        for guest in self.guests:
            facts = self._rights_of(guest)
            self.grants.had_control |= not CONTROL.isdisjoint(facts["allowed"])
            guest.enqueue(SharingMessageKind.RIGHTS, facts)
            if self.grants.is_paused and not guest.gets_frames:  # xrdp would keep showing the desktop
                guest.hang_up()

    def _rights_of(self, guest: Guest) -> dict[str, Any]:
        grants = self.grants
        refused = {right: why for right, why in grants.withheld.items() if right in grants.allowed} | grants.refusals
        return {
            "allowed": [] if guest.watches else grants.usable(),
            "possible": self.possible,
            **({"refused": refused} if refused else {}),
            "asked": [right for node, right in grants.asked if node == guest.node],
            "guests": len(self.guests),
            "since": guest.since,
            "ms": guest.lag_ms,
            "missing": grants.suspension if grants.is_paused else grants.missing,
            **({"suspended": grants.suspension, "paused": grants.is_paused} if grants.suspension else {}),
            **({} if guest.watches or CONTROL.isdisjoint(grants.allowed) else self._input_state()),
        }

    def _send_monitors(self, guest: Guest) -> None:
        if self._monitors is not None:
            guest.enqueue(SharingMessageKind.MONITORS, [monitor._asdict() for monitor in self._monitors])
