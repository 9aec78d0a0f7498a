"""The clipboard of an X display. Pasting from guests and copying to them are independent, for text, images and files.

Content above the size limit is not transferred. Source: ICCCM §2, §2.7.2 (INCR); the XFIXES extension.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from itertools import cycle
from typing import Any, Final

import trio
from Xlib import X, Xatom
from Xlib.protocol import event

from pipeline.sources.display import open_display

TEXT_BYTES_MAX: Final = 200_000
PICTURE_BYTES_MAX: Final = 16 << 20
PIECE_BYTES: Final = TEXT_BYTES_MAX
"""The size of one INCR piece. X accepts requests of up to 256 KiB."""
TRANSFERS_MAX: Final = 16
"""Maximum concurrent INCR transfers to programs."""

TEXT = "UTF8_STRING"
PICTURE = "image/png"
FILES = "text/uri-list"
_ALSO: Final = {TEXT: ("STRING", "text/plain;charset=utf-8", "text/plain")}
"""Equivalent type names."""

PASTE_WAIT_S: Final = 2.0
"""How long later keys wait for a program to fetch what a guest has pasted."""
POLL_S: Final = 0.5
SETTLE_S: Final = 0.05
"""Delay before requesting a new selection. Some programs announce it twice and answer one request at a time."""


def size_limit(kind: str) -> int:
    """Return the size limit for a content type, in bytes."""
    return PICTURE_BYTES_MAX if kind == PICTURE else TEXT_BYTES_MAX


def with_aliases(what: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the content under all the type names by which programs request it."""
    return {name: data for kind, data in what.items() for name in (kind, *_ALSO.get(kind, ()))}


class Clipboard:
    """The clipboard of one X display."""

    _is_unfetched = False

    def __init__(self, display: str) -> None:
        """Connect to the display. Raises NoDisplayError."""
        self._display = d = open_display(display)
        d.set_error_handler(lambda *_: None)  # a program may exit while it is pasting
        root = d.screen().root
        self._window = root.create_window(0, 0, 1, 1, 0, X.CopyFromParent, event_mask=X.PropertyChangeMask)
        self._clipboard, self._targets, self._incr, self._text, self._picture = (
            d.intern_atom(name) for name in ("CLIPBOARD", "TARGETS", "INCR", TEXT, PICTURE)
        )
        self._places = cycle([d.intern_atom(f"LUCID_{number}") for number in range(8)])
        self._here = next(self._places)
        """The property for the reply to the latest request. Properties rotate, so that stale replies do no harm."""
        d.xfixes_query_version()
        d.xfixes_select_selection_input(root, self._clipboard, 1)
        d.sync()
        self._offered = dict[int, bytes]()
        self._going = dict[tuple[int, int], tuple[Any, int, memoryview]]()
        """The remaining data of each outgoing INCR transfer, by window and property."""
        self._coming: tuple[str, bytearray] | None = None
        self._one_at_a_time = trio.CapacityLimiter(1)
        self.copies = 0
        """The number of copies made by programs. The viewer uses it to decide whose clipboard is newer."""

    async def put(self, text: str) -> None:
        """Put text on the clipboard."""
        await self.offer({TEXT: text.encode()})

    async def offer(self, what: Mapping[str, bytes]) -> None:
        """Offer this content for pasting, under all equivalent type names."""
        await self._in_thread(lambda: self._own(what))

    async def wait_until_pasted(self) -> None:
        """Wait until a program has read the clipboard. GTK pastes asynchronously, so later keys could overtake it."""
        with trio.move_on_after(PASTE_WAIT_S):
            while self._is_unfetched:  # noqa: ASYNC110 - another thread clears it
                await trio.sleep(0.01)
        self._is_unfetched = False

    async def watch(
        self,
        may_leave: Callable[[], bool],
        copied: Callable[[str], None],
        pictured: Callable[[bytes], None] | None = None,
        refused: Callable[[int], None] = lambda _most: None,
        changed: Callable[[], None] = lambda: None,
    ) -> None:
        """Serve programs that paste, and report copied content while `may_leave` returns True, until cancelled.

        `refused` is called with the size limit if the content is too large. `changed` is called when `copies` has
        grown, whether or not the content may be shared.
        """
        while True:
            before, news = self.copies, await self._in_thread(lambda: self._poll(is_wanted=may_leave()))
            if self.copies != before:
                changed()
            for kind, data in news:
                if data is None:
                    refused(size_limit(kind))
                elif kind == TEXT:
                    copied(data.decode(errors="replace"))
                elif pictured is not None:
                    pictured(data)
            with trio.move_on_after(POLL_S):  # `put` may have consumed our events
                await trio.lowlevel.wait_readable(self._display.fileno())

    def close(self) -> None:
        """Close the connection, which gives up the selection."""
        self._display.close()

    async def _in_thread(self, act: Callable[[], Any]) -> Any:
        """Run a call in a thread, so that a stalled X server blocks nothing else."""
        return await trio.to_thread.run_sync(act, limiter=self._one_at_a_time, abandon_on_cancel=True)

    def _own(self, what: Mapping[str, bytes]) -> None:
        self._offered = {self._display.intern_atom(name): data for name, data in with_aliases(what).items()}
        self._is_unfetched = True
        self._window.set_selection_owner(self._clipboard, X.CurrentTime)
        self._display.sync()  # the paste keystroke comes over another connection and must not overtake this

    def _poll(self, *, is_wanted: bool) -> list[tuple[str, bytes | None]]:
        """Process pending events and return the newly copied content. Its data is None if it is too large."""
        found = list[tuple[str, bytes | None]]()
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
            elif happened.type == X.SelectionNotify:
                found += self._handle_reply(happened)
            elif happened.type == X.PropertyNotify:
                found += self._continue_transfer(happened)
            elif happened.type == self._display.extension_event.SetSelectionOwnerNotify[0]:
                owner = getattr(happened.owner, "id", happened.owner)
                self.copies += owner not in {X.NONE, self._window.id}
                is_new = is_wanted and owner != self._window.id
        return found

    def _has_events(self) -> bool:
        self._display.flush()  # flush first: it also reads, and those events would no longer show on the socket
        return bool(self._display.pending_events())

    # ------------------------------------------------------------------ copying from the desktop

    def _request(self, kind: int) -> None:
        self._here = next(self._places)
        self._coming = None
        self._window.delete_property(self._here)
        self._window.convert_selection(self._clipboard, kind, self._here, X.CurrentTime)

    def _handle_reply(self, happened: Any) -> Sequence[tuple[str, bytes | None]]:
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

    def _continue_transfer(self, happened: Any) -> Sequence[tuple[str, bytes | None]]:
        """Continue an incoming or outgoing INCR transfer, X11's way to pass large clipboard data in parts."""
        if happened.window.id != self._window.id:
            if happened.state == X.PropertyDelete:
                self._send_piece((happened.window.id, happened.atom))
            return ()
        if self._coming is None or happened.atom != self._here or happened.state != X.PropertyNewValue:
            return ()
        kind, data = self._coming
        reply = self._window.get_full_property(self._here, X.AnyPropertyType)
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
        place = asked.property or asked.target
        to = asked.requestor
        data = self._offered.get(asked.target)
        if asked.target == self._targets:
            to.change_property(place, Xatom.ATOM, 32, [self._targets, *self._offered])
        elif data is None:
            place = X.NONE
        elif len(data) <= PIECE_BYTES:
            to.change_property(place, asked.target, 8, data)
        else:
            to.change_attributes(event_mask=X.PropertyChangeMask)
            to.change_property(place, self._incr, 32, [len(data)])
            self._going[to.id, place] = to, asked.target, memoryview(data)
            if len(self._going) > TRANSFERS_MAX:
                del self._going[next(iter(self._going))]
        to.send_event(
            event.SelectionNotify(
                time=asked.time, requestor=to, selection=asked.selection, target=asked.target, property=place
            )
        )
        if data is not None:
            self._display.sync()  # the next key comes over another connection
            self._is_unfetched = False

    def _send_piece(self, where: tuple[int, int]) -> None:
        """Send the next part of large clipboard data (X11's INCR protocol), or an empty part at the end."""
        if where not in self._going:
            return
        to, kind, data = self._going.pop(where)
        to.change_property(where[1], kind, 8, bytes(data[:PIECE_BYTES]))
        if data:
            self._going[where] = to, kind, data[PIECE_BYTES:]
