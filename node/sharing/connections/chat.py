"""The chat between the owner and the guests of a shared desktop. Every line is recorded in the audit trail."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from consensus.ids import Millis
from node.exits import UsageError
from node.sharing.calls import ChatLine
from node.sharing.connections.guests import Guest
from node.sharing.protocol import SharingMessageKind

CHAT_CHARACTERS_MAX: Final = 2_000
REPLAYED_LINES: Final = 50
"""How many earlier lines a guest receives after connecting."""


def chat_text(text: str) -> str:
    """Return a chat line without surrounding space. Raises UsageError if it is empty or too long."""
    text = text.encode(errors="replace").decode().strip()
    if not 0 < len(text) <= CHAT_CHARACTERS_MAX:
        raise UsageError(f"a chat message has 1 to {CHAT_CHARACTERS_MAX:,} characters")
    return text


class Chat:
    """Sends chat lines to the guests. `recipients` returns those who may read them now."""

    def __init__(self, recipients: Callable[[], Sequence[Guest]], now: Callable[[], Millis]) -> None:
        self._recipients = recipients
        self._now = now
        self.lines = deque[ChatLine](maxlen=REPLAYED_LINES)
        self.unread = deque[ChatLine](maxlen=REPLAYED_LINES)
        """The guests' lines that the owner has neither answered nor dismissed."""
        self._count = 0
        self._listeners = list[Callable[[Guest, str], None]]()

    @contextmanager
    def listen(self, listener: Callable[[Guest, str], None]) -> Iterator[None]:
        """Pass on each line that a guest writes, until the context exits."""
        self._listeners.append(listener)
        try:
            yield
        finally:
            self._listeners.remove(listener)

    def subscribe(self, guest: Guest) -> None:
        """Start sending lines to a guest who has asked for them, beginning with the recent ones."""
        if not guest.has_chat:
            guest.has_chat = True
            self.replay(guest)

    def replay(self, guest: Guest) -> None:
        """Send the recent lines to a guest who has asked for them and is in."""
        if guest.has_chat and guest in self._recipients():
            for line in self.lines:
                guest.enqueue(SharingMessageKind.CHAT, line)

    def post(self, sender: Guest | None, text: str, *, is_notice: bool = False) -> None:
        """Send a line from a guest, or from the owner's side, to everyone. A notice is written by the machine."""
        self._count += 1
        author, name = ("owner", "") if sender is None else (sender.node.hex(), sender.name)
        line: ChatLine = {"n": self._count, "at": self._now(), "from": author, "name": name, "text": text}
        self.lines.append(line)
        if sender is not None:
            self.unread.append(line)
            for listener in self._listeners:
                listener(sender, text)
        elif is_notice:
            line["notice"] = True
        else:
            self.unread.clear()
        for guest in self._recipients():
            if guest.has_chat:
                guest.enqueue(SharingMessageKind.CHAT, line)
