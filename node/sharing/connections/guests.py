"""A connected guest: its queue of outgoing messages, and how well its connection keeps up."""

import json
import re
from collections import deque
from collections.abc import Callable, Sized
from math import inf
from typing import Any, Final, NamedTuple

import trio

from consensus.errors import LucidError
from consensus.ids import Millis, NodeId
from node.sharing.calls import GuestRow
from node.sharing.connections.deliveries import Deliveries
from node.sharing.connections.pacing import FramePacer
from node.sharing.protocol import SharingMessage, SharingMessageKind
from node.text.ordinary_text import clean_line
from node.text.value_parsers import line
from pipeline.proofs.delivery import CHAT_TAG, ViewReceipt, tagged_box

NOTES_BURST = 30
NOTES_A_SECOND = 2
"""The rate limit for one guest's audit events: more than a person causes, and too few to fill a disk."""
GONE_S: Final = 5.0
"""A guest who has acknowledged nothing for this long no longer slows the others down."""
SOUNDS_MAX: Final = 5
"""Maximum sound fragments queued for a guest. The oldest are dropped first."""
OBSERVER_KEYFRAME_S: Final = 10.0
"""The minimum time between keyframes requested for an observer, because they cost every other guest bandwidth."""
NAME_CHARACTERS_MAX: Final = 40
ECHO_S: Final = 0.05
"""How long the acknowledgement of input waits for the frame that shows its effect. tor uses Nagle's algorithm, so a
message just ahead of that frame would hold it back at each relay, until TCP has confirmed the message.
"""
PROMPT_BYTES: Final = 1_100
UNCONFIRMED_S: Final = 0.1
"""TCP confirms a small packet late, but a full one at once. An echo that closely follows other data is therefore padded
to three of tor's cells, which fill a packet.
"""


class GuestRefusedError(LucidError):
    """A guest is not admitted. The message is sent to the guest."""


class LinkGuest(NamedTuple):
    """A guest who has completed the handshake of a link."""

    key: NodeId
    in_browser: bool
    """Whether a page made the key. Only the guest can know, so this is the guest's statement."""
    code: str


def display_name(text: str) -> str:
    """Reduce a name that a guest has chosen to one short line that cannot pose as the text around it."""
    return clean_line(line(re.sub('["“”]', "", text)))[:NAME_CHARACTERS_MAX].strip()


def guest_title(node: NodeId, name: str) -> str:
    """Return the name by which messages refer to a guest."""
    return f"{node.hex()[:12]} “{name}” (unverified)" if name else node.hex()[:12]


class Guest:
    """A connected guest, or an observer (a guest who can only watch)."""

    def __init__(self, node: NodeId, since: Millis, send: Callable[[bytes], Any], *, watches: bool) -> None:
        self.node = node
        self.since = since
        self.watches = watches
        self._send = send
        self.name = ""
        """The display name, which nothing verifies."""
        self._outgoing = deque[SharingMessage]()
        self._sounds = deque[bytes](maxlen=SOUNDS_MAX)
        self._pacer = FramePacer()
        self._welcomed_at = -inf
        self._next_keyframe = 0.0
        self._is_ending = False
        self.heard_at = trio.current_time()
        self._more = trio.Event()
        self._rest = trio.CancelScope()
        """Ends the wait for `_more` when an acknowledgement is due."""
        self._notes, self._noted = float(NOTES_BURST), self.heard_at
        self.gets_frames = True
        """Whether the guest is sent the recorded frames. An RDP client's video comes from another encoder."""
        self.inputs = 0
        """The input messages that this connection has delivered."""
        self.shown = 0
        """The last frame that the viewer has acknowledged."""
        self.signed = 0
        """The number of frames that the guest has signed receipts for on this connection."""
        self.link: LinkGuest | None = None
        """Set if the guest came through a link."""
        self.circuits: Sized = ()
        """The open circuits of the connection."""
        self.deliveries: Deliveries | None = None
        """Signs what this guest is sent, if the desktop has the owner's key."""
        self.has_chat = self.has_pointed = self.takes_device_link = False
        self._has_ended = False

    def may_be_noted(self) -> bool:
        """Count one audit event for this guest, and return whether it is within the rate limit."""
        now = trio.current_time()
        self._notes = min(NOTES_BURST, self._notes + NOTES_A_SECOND * (now - self._noted)) - 1
        self._noted = now
        return self._notes >= 0

    @property
    def lag_ms(self) -> int:
        """The best recent round trip from the owner's screen to the guest's, or 0 until it is known."""
        return self._pacer.round_trip_ms

    @property
    def link_rate(self) -> float:
        """The bytes per second that the connection carries: infinity until that is known, and 0 if congested."""
        return 0 if self._pacer.is_congested(trio.current_time()) and not self.is_silent else self._pacer.rate

    @property
    def title(self) -> str:
        """The name by which messages refer to the guest."""
        return guest_title(self.node, self.name)

    @property
    def connection_summary(self) -> str:
        """A short description of the connection."""
        code = f"  code {self.link.code}" if self.link else ""
        circuits = f"  {len(self.circuits)} circuits" if len(self.circuits) > 1 else ""
        return f"{self.lag_ms} ms{circuits}  signed for {self.signed} frames{code}"

    def to_json(self) -> GuestRow:
        """Describe the guest for the owner's web UI and API."""
        row = GuestRow(
            node=self.node.hex(),
            name=self.name,
            since=self.since,
            watches=self.watches,
            ms=self.lag_ms,
            signed=self.signed,
        )
        return {**row, "by_link": self.link.in_browser, "code": self.link.code} if self.link else row

    def enqueue(self, kind: SharingMessageKind, fields: Any) -> None:
        """Queue a JSON message ahead of all waiting frames. An acknowledgement of input may follow the next frame."""
        self._outgoing.append(SharingMessage(kind, json.dumps(fields, ensure_ascii=False).encode()))
        if kind is SharingMessageKind.APPLIED:
            self._rest.deadline = min(self._rest.deadline, trio.current_time() + ECHO_S)
        else:
            self._more.set()

    def acknowledge_input(self, progress: dict[str, object]) -> None:
        """Queue an acknowledgement in place of an unsent one, so that they do not pile up on a stalled connection."""
        self._take_acknowledgement()
        self.enqueue(SharingMessageKind.APPLIED, progress)

    def _take_acknowledgement(self) -> bytes:
        is_last = self._outgoing and self._outgoing[-1].kind is SharingMessageKind.APPLIED
        return self._outgoing.pop().content if is_last else b""

    def expect(self, header: bytes) -> None:
        """Send the video's MP4 header before the first frame, so that the viewer knows that video is pending."""
        if header and self.gets_frames:
            self._outgoing.append(SharingMessage(SharingMessageKind.EPOCH, header))

    def hang_up(self) -> None:
        """Close the connection after the queued messages. The guest stays admitted and can reconnect."""
        self._is_ending = True
        self._more.set()

    def new_segment(self) -> None:
        """Note that the video encoder has restarted, which makes this guest's queued frames obsolete."""
        self._pacer.new_segment()

    def offer(self, epoch: bytes, number: int, frame: bytes, *, is_key: bool) -> None:
        """Queue a recorded video frame for this guest's viewer."""
        self._pacer.offer(trio.current_time(), epoch, number, frame, is_key=is_key)
        self._more.set()

    def wants_keyframe(self) -> bool:
        """Return whether to ask the encoder for a keyframe now."""
        now = trio.current_time()
        if not self.gets_frames or now < self._next_keyframe or not self._pacer.wants_keyframe(now):
            return False
        if self.watches and self.lag_ms:
            self._next_keyframe = now + OBSERVER_KEYFRAME_S
        return True

    def enqueue_sound(self, sound: bytes) -> None:
        """Queue a sound fragment."""
        self._sounds.append(sound)
        self._more.set()

    def note_welcome_answered(self) -> None:
        """Take the first round trip from the answer to the welcome."""
        self._pacer.note_answer(trio.current_time() - self._welcomed_at)

    def acknowledge(self, number: int) -> None:
        """Note that the viewer has acknowledged a frame."""
        self.heard_at = trio.current_time()
        self.shown = number
        self._pacer.acknowledge(self.heard_at, number)
        if self._pacer.has_waiting:
            self._more.set()

    @property
    def slows(self) -> bool:
        """Whether the frame rate should be lowered for this guest."""
        return not self.watches and self._pacer.is_behind(trio.current_time()) and not self.is_silent

    @property
    def is_silent(self) -> bool:
        """Whether the connection has stalled."""
        return trio.current_time() - self.heard_at >= GONE_S

    async def handle_rdp_data(self, data: bytes) -> None:
        """Handle data from an RDP client. Ignored for other guests."""

    def request_statements(self) -> None:
        """Start sending delivery statements, including those for the frames that were already sent."""
        if self.deliveries:
            self.deliveries.is_requested = True
            self._more.set()

    async def countersign(self, receipt: ViewReceipt) -> None:
        """Return the guest's receipt with the owner's signature, even if the visit has just ended."""
        if self.deliveries:
            self.deliveries.countersign(receipt)
            self._more.set()
            if self._has_ended:
                await self._send(self._statements())

    def _statements(self, *, ends: bool = False) -> bytes:
        if not self.deliveries:
            return b""
        if ends:
            self.deliveries.end_block()
        signed = self.deliveries.take(trio.current_time())
        return b"".join(SharingMessage(SharingMessageKind.DELIVERY, statement).pack() for statement in signed)

    def _take_frame(self) -> bytes:
        if (frame := self._pacer.take(trio.current_time())) is None:
            return b""
        if self.deliveries:
            self.deliveries.add_frame(trio.current_time(), frame.epoch, frame.data)
        header = SharingMessage(SharingMessageKind.EPOCH, frame.epoch).pack() if frame.epoch else b""
        return header + SharingMessage(SharingMessageKind.FRAME, frame.number.to_bytes(4, "big") + frame.data).pack()

    async def serve(self) -> None:
        """Send queued messages, sound and frames until the guest is disconnected."""
        ended, sent_at = False, -inf
        while not ended:
            self._more, out, ended = trio.Event(), bytearray(), self._is_ending
            self._rest, acknowledgement = trio.CancelScope(), self._take_acknowledgement()
            while self._outgoing:
                message = self._outgoing.popleft()
                if message.kind is SharingMessageKind.NO:  # a released `connect` may read nothing after it
                    ended = True
                    out += self._statements(ends=True)
                out += message.pack()
                if message.kind is SharingMessageKind.WELCOME:
                    self._welcomed_at = trio.current_time()
                if message.kind is SharingMessageKind.CHAT and self.deliveries:
                    self.deliveries.add_item(trio.current_time(), tagged_box(CHAT_TAG, message.content))
            while self._sounds and not ended:
                out += SharingMessage(SharingMessageKind.SOUND, self._sounds.popleft()).pack()
            out += (frame := b"" if ended else self._take_frame())
            if acknowledgement:
                size = PROMPT_BYTES - len(out) if frame and trio.current_time() - sent_at < UNCONFIRMED_S else 0
                out += SharingMessage(SharingMessageKind.APPLIED, acknowledgement.ljust(size)).pack()
            out += self._statements(ends=ended)
            if out:
                sent_at = -inf if acknowledgement else trio.current_time()  # continuous input is padded only once
                await self._send(bytes(out))
            if not (ended or (out and self._pacer.has_waiting)):
                with self._rest:
                    await self._more.wait()
        self._has_ended = True
