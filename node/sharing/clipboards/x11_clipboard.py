"""The clipboard of an X display. Source: ICCCM §2, §2.7.2 (INCR); the XFIXES extension."""

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import cycle
from typing import Any, Final

import trio
from Xlib import X, Xatom
from Xlib.protocol import event

from node.sharing.clipboards.clipboard import (
    PICTURE,
    POLL_S,
    TEXT,
    TEXT_BYTES_MAX,
    BlockingClipboard,
    Copy,
    size_limit,
    with_aliases,
)
from node.sharing.input.events import InputRefusedError
from node.sharing.input.key_readers import KeyReaders, focused_window, is_same_client
from pipeline.sources.x11.display import DisplayClosedError, open_display

PIECE_BYTES: Final = TEXT_BYTES_MAX
"""The size of one INCR piece. X accepts requests of up to 256 KiB."""
TRANSFERS_MAX: Final = 16
"""Maximum concurrent INCR transfers to programs."""
SETTLE_S: Final = 0.05
"""Delay before requesting a new selection. Some programs announce it twice and answer one request at a time."""
IGNORED_S: Final = 2.0
"""A program that responds but has fetched nothing this long after the shortcut does not paste with it."""
NOT_TEXT: Final = "the program did not take the pasted image or files"


class X11Clipboard(BlockingClipboard):
    """The clipboard of one X display."""

    _unseen_paste_s = 0.0  # the injector asks both programs

    def __init__(self, display: str) -> None:
        """Connect to the display. Raises NoDisplayError."""
        super().__init__()
        self._display = d = open_display(display)
        d.set_error_handler(lambda *_: None)  # a program may exit while it is pasting
        root = d.screen().root
        self._window = root.create_window(0, 0, 1, 1, 0, X.CopyFromParent, event_mask=X.PropertyChangeMask)
        self._clipboard, self._targets, self._incr, self._text, self._picture = (
            d.intern_atom(name) for name in ("CLIPBOARD", "TARGETS", "INCR", TEXT, PICTURE)
        )
        self._properties = cycle([d.intern_atom(f"LUCID_{number}") for number in range(8)])
        self._here = next(self._properties)
        """The property for the reply to the latest request. Properties rotate, so that stale replies do no harm."""
        d.xfixes_query_version()
        d.xfixes_select_selection_input(root, self._clipboard, 1)
        d.sync()
        self._offered = dict[int, bytes]()
        self._going = dict[tuple[int, int], tuple[Any, int, memoryview]]()
        """The remaining data of each outgoing INCR transfer, by window and property."""
        self._coming: tuple[str, bytearray] | None = None
        self._discards = False
        self._readers_display = open_display(display)
        self._readers = KeyReaders(self._readers_display)
        self._is_withdrawn = False
        self._key_has_other_uses = True
        self._paste_focus = 0
        self._owned_at = 0
        self._stale_times = range(0)
        """The server's times between the last withdrawn offer and the next, which identify a late request for it."""

    def close(self) -> None:
        """Close the connection, which gives up the selection."""
        for connection in (self._display, self._readers_display):
            with suppress(DisplayClosedError):
                connection.close()

    async def expect_paste(self, *, has_other_uses: bool) -> None:
        """Fill an empty clipboard with an empty text, whose fetch shows that the program does paste with the key."""
        self._key_has_other_uses = has_other_uses
        self._paste_focus = await self._in_thread(self._readers.focus)
        owner = await self._in_thread(lambda: self._readers_display.get_selection_owner(self._clipboard))
        if not owner or (owner.id == self._window.id and not any(self._offered.values())):
            await self.put("")

    async def fetch_and_discard(self) -> None:
        """Request the current text without reporting it."""
        await self._in_thread(lambda: self._request(self._text, discards=True))
        self._waiting.cancel()  # the next poll sends the request

    async def _wait_for_fetch(self) -> None:
        await self._wait_for_program()
        with trio.move_on_after(IGNORED_S):
            await super()._wait_for_fetch()
        await self._wait_for_program()
        focus = await self._in_thread(self._readers.focus)
        if not self._is_unfetched:
            return
        if self._is_empty or self._paste_focus not in {0, focus}:  # a dialog such as Paste Special fetches later
            self._is_unfetched = self._is_empty = False
        elif self._text not in self._offered:
            self._is_unfetched = False
            raise InputRefusedError(NOT_TEXT)
        elif self._key_has_other_uses:
            self._is_unfetched = False
            self._withdraw()

    async def _wait_for_program(self) -> None:
        """Wait until the focused program has fetched the content or has processed all its input."""
        await self._in_thread(self._readers.note)
        while self._is_unfetched and not await self._in_thread(self._readers.caught_up):  # noqa: ASYNC110
            await trio.sleep(POLL_S)
        await self._in_thread(self._readers.forget)

    def _withdraw(self) -> None:
        self._offered, self._is_withdrawn = {}, True

    def _fileno(self) -> int:
        return int(self._display.fileno())

    def _own(self, what: Mapping[str, bytes]) -> None:
        self._offered = {self._display.intern_atom(name): data for name, data in with_aliases(what).items()}
        self._is_unfetched, self._is_empty = True, not any(what.values())
        self._readers.forget()
        self._window.set_selection_owner(self._clipboard, X.CurrentTime)
        self._display.sync()  # the paste keystroke comes over another connection and must not overtake this

    def _poll(self, *, is_wanted: bool) -> list[Copy]:
        copies = list[Copy]()
        is_new = False
        while self._has_events() or is_new:
            if not self._display.pending_events():
                time.sleep(SETTLE_S)
                if not self._display.pending_events():
                    self._request(self._targets)
                    is_new = False
                continue
            happened = self._display.next_event()
            if happened.type == X.SelectionRequest:
                self._answer(happened)
            elif happened.type in {X.SelectionNotify, X.PropertyNotify}:
                handle = self._handle_reply if happened.type == X.SelectionNotify else self._continue_transfer
                copies += [copy for copy in handle(happened) if not self._discards]
            elif happened.type == self._display.extension_event.SetSelectionOwnerNotify[0]:
                owner = getattr(happened.owner, "id", happened.owner)
                self._note_owner(owner, happened.selection_timestamp)
                is_new = is_wanted and owner != self._window.id
        return copies

    def _note_owner(self, owner: int, since: int) -> None:
        if owner == self._window.id:
            if self._is_withdrawn:
                self._stale_times = range(self._owned_at, since)
            self._owned_at, self._is_withdrawn = since, False
        else:
            self.copies += owner != X.NONE
            if self._display.get_selection_owner(self._clipboard) != self._window:
                self._is_unfetched = self._is_empty = False

    def _has_events(self) -> bool:
        self._display.flush()  # flush first: it also reads, and those events would no longer show on the socket
        return bool(self._display.pending_events())

    # ------------------------------------------------------------------ copying from the desktop

    def _request(self, kind: int, *, discards: bool = False) -> None:
        self._discards = discards
        self._here = next(self._properties)
        self._coming = None
        self._window.delete_property(self._here)
        self._window.convert_selection(self._clipboard, kind, self._here, X.CurrentTime)

    def _handle_reply(self, happened: Any) -> Sequence[Copy]:
        """Handle the reply to our request, which is either the list of targets or the content."""
        if happened.target == self._targets:
            reply = self._window.get_full_property(self._here, X.AnyPropertyType) if happened.property else None
            has_picture = reply is not None and self._picture in reply.value and self._text not in reply.value
            self._request(self._picture if has_picture else self._text)
            return ()
        if not happened.property:
            return ()
        kind = PICTURE if happened.target == self._picture else TEXT
        reply = self._window.get_property(self._here, X.AnyPropertyType, 0, size_limit(kind) // 4 + 1)
        if reply is None:
            return ()
        if reply.property_type == self._incr:
            if [*reply.value[:1]] > [size_limit(kind)]:  # some programs do not announce a size
                return [(kind, None)]
            self._coming = kind, bytearray()
        self._window.delete_property(self._here)
        if self._coming:
            return ()
        data = bytes(reply.value)
        return [(kind, data if len(data) <= size_limit(kind) and not reply.bytes_after else None)]

    def _continue_transfer(self, happened: Any) -> Sequence[Copy]:
        """Continue an incoming or outgoing INCR transfer, X11's way to pass large clipboard data in parts."""
        if happened.window.id != self._window.id:
            if happened.state == X.PropertyDelete:
                self._send_piece((happened.window.id, happened.atom))
            return ()
        if self._coming is None or happened.atom != self._here or happened.state != X.PropertyNewValue:
            return ()
        kind, data = self._coming
        reply = self._window.get_property(self._here, X.AnyPropertyType, 0, size_limit(kind) // 4 + 1)
        if reply is not None and len(reply.value):
            data += bytes(reply.value)
            if len(data) > size_limit(kind):
                self._coming = None
                return [(kind, None)]
            self._window.delete_property(self._here)
            return ()
        self._coming = None
        self._window.delete_property(self._here)
        return [(kind, bytes(data))]

    # ------------------------------------------------------------------ pasting on the desktop

    def _answer(self, asked: Any) -> None:
        """Answer a program's request for the selection, or refuse it if the type is not offered."""
        atom = asked.property or asked.target
        to = asked.requestor
        is_stale = self._is_withdrawn or asked.time in self._stale_times
        data = None if is_stale else self._offered.get(asked.target)
        if asked.target == self._targets:
            to.change_property(atom, Xatom.ATOM, 32, [self._targets, *self._offered])
        elif data is None:
            atom = X.NONE
        elif len(data) <= PIECE_BYTES:
            to.change_property(atom, asked.target, 8, data)
        else:
            to.change_attributes(event_mask=X.PropertyChangeMask)
            to.change_property(atom, self._incr, 32, [len(data)])
            self._going[to.id, atom] = to, asked.target, memoryview(data)
            if len(self._going) > TRANSFERS_MAX:
                del self._going[next(iter(self._going))]
        to.send_event(
            event.SelectionNotify(
                time=asked.time, requestor=to, selection=asked.selection, target=asked.target, property=atom
            )
        )
        if data is not None and len(data) <= PIECE_BYTES:
            self._note_fetch(to.id)

    def _note_fetch(self, requestor: int) -> None:
        """Note a complete transfer. One to a program without the focus, such as a clipboard manager, is no paste."""
        focus = focused_window(self._display)  # also a round trip: the next key comes over another connection
        if not focus or is_same_client(self._display, requestor, focus):
            self._is_unfetched = False

    def _send_piece(self, where: tuple[int, int]) -> None:
        """Send the next part of large clipboard data (X11's INCR protocol), or an empty part at the end."""
        if where not in self._going:
            return
        to, kind, data = self._going.pop(where)
        to.change_property(where[1], kind, 8, bytes(data[:PIECE_BYTES]))
        if data:
            self._going[where] = to, kind, data[PIECE_BYTES:]
        else:
            self._note_fetch(to.id)
