"""The interface of a desktop's clipboard. Pasting from guests and copying to them are independent.

Content above the size limit is not transferred. `node.sharing.input.devices` chooses the implementation.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping
from typing import ClassVar, Final, TypeAlias, TypeVar

import trio

from node.sharing.input.events import InputRefusedError

T = TypeVar("T")
Copy: TypeAlias = tuple[str, bytes | None]
"""The type and the data of copied content. The data is None if it is too large."""

TEXT_BYTES_MAX: Final = 200_000
PICTURE_BYTES_MAX: Final = 16 << 20

TEXT = "UTF8_STRING"
PICTURE = "image/png"
FILES = "text/uri-list"
_ALSO: Final = {TEXT: ("STRING", "text/plain;charset=utf-8", "text/plain")}
"""Equivalent type names."""
_PREFERRED: Final = ("text/plain;charset=utf-8", TEXT, "text/plain", PICTURE)

PASTE_WAIT_S: Final = 10.0
"""How long later keys wait for a program to fetch what a guest has pasted."""
POLL_S: Final = 0.01
MANAGER_S: Final = 0.05
"""Time for a Wayland desktop's clipboard manager to fetch a new selection, so that this is not mistaken for a paste."""
INSERT_S: Final = 0.05
"""Time for a program to insert what it has fetched. On Wayland, keys and content reach it by different routes."""
UNSEEN_PASTE_S: Final = 0.3
"""Time for a Wayland program to paste what another has copied. They use a pipe of their own, which Lucid cannot see."""
PROGRAM_S: Final = 2.0
"""Time allowed for a Wayland program to send or receive clipboard data."""
EMPTY: Final = "nothing was pasted, because the desktop's clipboard is empty; copy again, or check “Paste from”"


def size_limit(kind: str) -> int:
    """Return the size limit for a content type, in bytes."""
    return PICTURE_BYTES_MAX if kind == PICTURE else TEXT_BYTES_MAX


def with_aliases(what: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the content under all the type names by which programs request it."""
    return {name: data for kind, data in what.items() for name in (kind, *_ALSO.get(kind, ()))}


def preferred_type(offered: Collection[str]) -> str | None:
    """Choose among the MIME types that a program offers: text, or else an image."""
    return next((name for name in _PREFERRED if name in offered), None)


class Clipboard(ABC):
    """The clipboard of one desktop."""

    _unseen_paste_s: ClassVar[float] = UNSEEN_PASTE_S

    def __init__(self) -> None:
        self._is_unfetched = False
        self._is_empty = False
        """Whether a paste gets nothing, for example because the program that had copied has exited."""
        self.copies = 0
        """The number of copies made by programs. The viewer uses it to decide whose clipboard is newer."""

    async def put(self, text: str) -> bool:
        """Put text on the clipboard, and return whether the desktop accepted it."""
        return await self.offer({TEXT: text.encode()})

    @abstractmethod
    async def offer(self, what: Mapping[str, bytes]) -> bool:
        """Offer this content under all equivalent type names, and return whether the desktop accepted it."""

    async def expect_paste(self, *, has_other_uses: bool) -> None:  # noqa: B027 - optional
        """Note that a paste shortcut is about to be sent, and whether some programs use it for something else."""

    async def wait_until_pasted(self) -> bool:
        """Wait for the program that was sent a paste shortcut, and return whether later input may follow.

        After a timeout or a cancellation the content is withdrawn, so that a halted program cannot paste it later.
        Raises InputRefusedError if the clipboard has nothing for the program.
        """
        if not self._is_unfetched:
            if self._unseen_paste_s:
                with trio.CancelScope(shield=True):  # a cancellation would report a delivered paste as lost
                    await trio.sleep(self._unseen_paste_s)
        else:
            try:
                with trio.move_on_after(PASTE_WAIT_S):
                    await self._wait_for_fetch()
                if self._is_unfetched:
                    return False
            finally:
                if self._is_unfetched:
                    self._is_unfetched = False
                    self._withdraw()
        if self._is_empty:
            raise InputRefusedError(EMPTY)
        return True

    async def _wait_for_fetch(self) -> None:
        while self._is_unfetched:  # noqa: ASYNC110 - another thread clears it
            await trio.sleep(POLL_S)
        await trio.sleep(INSERT_S)

    @abstractmethod
    def _withdraw(self) -> None:
        """Stop serving the offered content. Does not block."""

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
        copies = self.copies

        def report(news: list[Copy]) -> None:
            nonlocal copies
            if self.copies != copies:
                copies = self.copies
                changed()
            for kind, data in news:
                if data is None:
                    refused(size_limit(kind))
                elif not data:  # the clipboard was emptied, as GNOME does when it locks the screen
                    continue
                elif kind != PICTURE:
                    copied(data.decode(errors="replace"))
                elif pictured is not None:
                    pictured(data)

        await self._serve(may_leave, report)

    @abstractmethod
    def close(self) -> None:
        """Give up the selection."""

    @abstractmethod
    async def _serve(self, may_leave: Callable[[], bool], report: Callable[[list[Copy]], None]) -> None:
        """Serve programs until cancelled. Call `report` after each copy, with its content only if it may leave."""


class BlockingClipboard(Clipboard):
    """A clipboard on a blocking connection, which is used in a thread so that a stalled server blocks nothing else."""

    def __init__(self) -> None:
        super().__init__()
        self._one_at_a_time = trio.CapacityLimiter(1)
        self._waiting = trio.CancelScope()

    async def offer(self, what: Mapping[str, bytes]) -> bool:
        """Offer this content under all equivalent type names, which these desktops always accept."""
        try:
            await self._in_thread(lambda: self._own(what))
        finally:
            self._waiting.cancel()  # that may have read events, which then no longer show on the descriptor
        return True

    async def _serve(self, may_leave: Callable[[], bool], report: Callable[[list[Copy]], None]) -> None:
        while True:
            self._waiting = trio.CancelScope()
            report(await self._in_thread(lambda: self._poll(is_wanted=may_leave())))
            with self._waiting:
                await trio.lowlevel.wait_readable(self._fileno())

    async def _in_thread(self, act: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(act, limiter=self._one_at_a_time, abandon_on_cancel=True)

    @abstractmethod
    def _fileno(self) -> int:
        """Return the descriptor that becomes readable when there are events."""

    @abstractmethod
    def _own(self, what: Mapping[str, bytes]) -> None:
        """Take the selection."""

    @abstractmethod
    def _poll(self, *, is_wanted: bool) -> list[Copy]:
        """Process pending events, and return the newly copied content if `is_wanted`."""
