"""Server-sent events that report changes of sessions, shared desktops and the node, and resume after a disconnect.

The daemon is polled once for all clients, and only while there are any. Each poll reads the newest sessions; older ones
are read in rotation, a page at a time. Recent changes are numbered and kept, so a client that sends the last number it
saw gets the changes since then, or all sessions if that is too long ago.

Source: HTML, "Server-sent events".
"""

import json
import secrets
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from typing import Any, Final

import trio
from starlette.types import Receive, Scope, Send

from node.exits import CommandError
from node.health.calls import STATUS
from node.sessions.calls import SESSIONS, SessionRow, SessionsArguments
from node.sharing.calls import DESKS, DesktopRow
from node.web.auth import RateLimitError
from node.web.daemon_client import DaemonClient
from node.web.streaming import StreamedBody

KINDS: Final = frozenset({"session", "node", "desk"})
POLL_S: Final = 2.0
KEEPALIVE_S: Final = 15.0
"""The interval of the keep-alive comments that detect a lost connection."""
REST: Final = 9
"""The pause after a poll, as a multiple of its duration. With thousands of sessions a poll is expensive."""
PAGE: Final = 100
"""The number of sessions in one request to the daemon."""
ROTATION_REST: Final = 199
"""The pause after polling older sessions, as a multiple of the poll's duration, limiting it to 0.5 % of a CPU core."""
CHANGES_KEPT: Final = 4_096
"""The number of sessions whose last change is kept in memory."""
STREAMS_MAX: Final = 16
"""The maximum number of open streams per account or token."""
NODE_FIELDS: Final = ("peers", "sessions", "sessions_replicated", "sessions_missing", "replicas_held", "failures")
"""The status fields in `node` events. Fields that change with every poll are left out."""


_Change = tuple[int, str, Any]
"""A change's number, the kind of its object, and the object's new state."""
_Shows = Callable[[str], Awaitable[bool]]


async def _shows_all(_session: str) -> bool:
    return True


async def _filtered(changes: list[_Change], shows: _Shows, *, with_codes: bool) -> list[_Change]:
    """Remove what a client may not know."""
    return [
        (at, kind, without_codes(data) if kind == "desk" and not with_codes else data)
        for at, kind, data in changes
        if kind != "session" or await shows(data["session"])
    ]


class _PollThrottle:
    """A throttle that runs one poll at a time and skips a poll that follows another too closely."""

    def __init__(self) -> None:
        self._rests_until = -float("inf")
        self._one = trio.Lock()

    async def run(self, look: Callable[[], Awaitable[None]], rest_s: float, rest: int = 0) -> None:
        """Poll unless the last result is fresh: newer than `rest_s` seconds, or than `rest` times its duration."""
        async with self._one:
            began = trio.current_time()
            if began >= self._rests_until:
                await look()
                ended = trio.current_time()
                self._rests_until = ended + max(rest_s, rest * (ended - began))


class ChangeFeed:
    """The source of server-sent events for one node: it polls the daemon and numbers each change.

    `look_s` is the polling interval. Shared desktops are polled twice as often, because guests wait for a response.
    `last_upkeep` returns when a job of upkeep last ended, and may block. A backup or a health check changes no field of
    the status, but can change the verdict that an open page shows.
    """

    def __init__(self, ask: DaemonClient, look_s: float = POLL_S, last_upkeep: Callable[[], int] | None = None) -> None:
        self._ask = ask
        self._last_upkeep = last_upkeep
        self._look_s = look_s
        self._life = secrets.token_hex(4)
        self._number = 0
        self._latest = dict[tuple[str, str], tuple[int, Any]]()
        """The last change of each object, by kind and name."""
        self._dropped = 0
        """The number of the last change dropped from `_latest`. A client further behind needs a full listing."""
        self._hashes = dict[int, int]()
        """The hash of each session's last row, by the hash of its ID."""
        self._oldest_new: str | None = None
        """The oldest of the newest PAGE sessions, or None while all sessions fit into that page."""
        self._rotated_to: str | None = None
        self._knows_all = False
        """Whether every session has been read once, so that an unknown session is a new one."""
        self._desks = _PollThrottle()
        self._node = _PollThrottle()
        self._older = _PollThrottle()
        self.watching = Counter[str]()
        """The number of open streams, by account or token."""

    async def stream(
        self,
        last: str,
        may: Callable[[], bool],
        kinds: frozenset[str] = KINDS,
        *,
        with_codes: bool = False,
        shows: _Shows = _shows_all,
    ) -> AsyncIterator[str]:
        """Yield the events after the ID `last`, for as long as `may` returns true.

        If `last` is "now", yield only future changes. If it is unknown, start with the current state of everything.
        `with_codes` includes the guests' verification codes. `shows` says whether the client may know of a session.
        """
        life, _, number = last.partition("-")
        seen = int(number) if life == self._life and number.isdecimal() else 0
        await self._poll(kinds)
        if last == "now":
            seen = self._number
        yield f"retry: {int(1_000 * self._look_s)}\n\n"
        quiet_since = trio.current_time()
        listed = 0
        while may():
            if "session" in kinds and max(listed, seen) < self._dropped:
                with suppress(CommandError):  # the listing restarts when the daemon responds again
                    dropped = self._dropped
                    async with aclosing(self._unchanged(may)) as rows:
                        async for row in rows:
                            if await shows(row["session"]):
                                yield self._event(seen, "session", row)
                    listed = dropped
            is_listed = "session" not in kinds or max(listed, seen) >= self._dropped
            events = self._changes_after(seen, kinds) if is_listed else []
            shown = await _filtered(events, shows, with_codes=with_codes)
            for event in shown:
                yield self._event(*event)
            seen = events[-1][0] if events else seen
            if shown:
                quiet_since = trio.current_time()
            elif trio.current_time() - quiet_since > KEEPALIVE_S:
                quiet_since = trio.current_time()
                yield ":\n\n"
            await trio.sleep(self._look_s / 2 if "desk" in kinds else self._look_s)
            await self._poll(kinds)

    def _changes_after(self, number: int, kinds: frozenset[str]) -> list[_Change]:
        return sorted(
            (at, kind, data) for (kind, _), (at, data) in self._latest.items() if at > number and kind in kinds
        )

    def _event(self, number: int, kind: str, data: Any) -> str:
        return f"id: {self._life}-{number}\nevent: {kind}\ndata: {json.dumps(data, ensure_ascii=False)}\n\n"

    async def _unchanged(self, may: Callable[[], bool]) -> AsyncGenerator[SessionRow, None]:
        """Yield the sessions that have no entry in the cache of recent changes, newest first."""
        page: SessionsArguments = {"limit": PAGE}
        while self._oldest_new is not None and may():
            rows = (await self._ask(SESSIONS, page))["sessions"]
            for row in reversed(rows):
                self._note_session(row, is_news=self._knows_all)
                if ("session", row["session"]) not in self._latest:
                    yield row
            if len(rows) < PAGE:
                return
            page = {"limit": PAGE, "before": rows[0]["session"]}

    async def _poll(self, kinds: frozenset[str]) -> None:
        """Poll for changes, unless another stream just did."""
        if "desk" in kinds:
            await self._desks.run(self._poll_desktops, self._look_s / 4)
        if kinds - {"desk"}:
            await self._node.run(self._poll_node, self._look_s / 2, REST)
        if "session" in kinds and self._oldest_new is not None:
            await self._older.run(self._poll_older_sessions, self._look_s / 2, ROTATION_REST)

    async def _poll_desktops(self) -> None:
        with suppress(CommandError):  # the node poll reports this error
            self._note_all(
                "desk",
                {
                    desktop["session"]: _without_volatile_fields(desktop)
                    for desktop in (await self._ask(DESKS))["desks"]
                },
            )

    async def _poll_node(self) -> None:
        try:
            rows = (await self._ask(SESSIONS, SessionsArguments(limit=PAGE)))["sessions"]
            status = await self._ask(STATUS)
            fields = _node_fields(status) | {"answers": True}
            if self._last_upkeep is not None:
                fields["last_upkeep"] = await trio.to_thread.run_sync(self._last_upkeep, abandon_on_cancel=True)
            self._note("node", "", fields)
        except CommandError as error:
            self._note("node", "", {"answers": False, **error.fields()})
            return
        for row in rows:
            self._note_session(row, is_news=True)
        if len(rows) >= PAGE and not (self._knows_all or self._dropped):
            self._dropped = self._number  # the older sessions were never in `_latest`
        self._oldest_new = rows[0]["session"] if len(rows) >= PAGE else None
        if self._oldest_new is None:
            self._knows_all = True
            self._note_all("session", {row["session"]: row for row in rows})

    async def _poll_older_sessions(self) -> None:
        page: SessionsArguments = {"limit": PAGE}
        if before := self._rotated_to or self._oldest_new:
            page["before"] = before
        self._rotated_to = None
        with suppress(CommandError):  # the node poll reports this error
            rows = (await self._ask(SESSIONS, page))["sessions"]
            for row in rows:
                self._note_session(row, is_news=self._knows_all)
            if len(rows) < PAGE:
                self._knows_all = True
            else:
                self._rotated_to = rows[0]["session"]

    def _note_session(self, row: SessionRow, *, is_news: bool) -> None:
        """Record a session's row if it has changed. `is_news` says whether an unknown session counts as a change."""
        name = hash(row["session"])
        now = hash(json.dumps(row))
        known = self._hashes.get(name)
        self._hashes[name] = now
        if known == now or (known is None and not is_news):
            return
        self._note("session", row["session"], row)
        if len(self._latest) > CHANGES_KEPT:
            oldest = next(key for key in self._latest if key[0] == "session")
            self._dropped = max(self._dropped, self._latest.pop(oldest)[0])

    def _note_all(self, kind: str, rows: Mapping[str, object]) -> None:
        for session, row in rows.items():
            self._note(kind, session, row)
        for known, session in list(self._latest):
            if known == kind and session not in rows:
                self._note(kind, session, {"session": session, "state": "gone"})

    def _note(self, kind: str, name: str, data: Any) -> None:
        _, known = self._latest.get((kind, name), (0, None))
        if known != data:
            self._number += 1
            self._latest.pop((kind, name), None)  # keeps the dict ordered by change number
            self._latest[kind, name] = self._number, data


def without_codes(value: Any) -> Any:
    """Remove the verification codes from a description of shared desktops, for a client that cannot admit guests.

    Someone who has intercepted a link could use the code to pass for the intended guest.
    """
    if isinstance(value, dict):
        return {name: without_codes(part) for name, part in value.items() if name != "code"}
    return [*map(without_codes, value)] if isinstance(value, list) else value


def _node_fields(status: Mapping[str, object]) -> dict[str, object]:
    return {name: status[name] for name in NODE_FIELDS}


def _without_volatile_fields(desktop: DesktopRow) -> Mapping[str, object]:
    """Remove a desktop's volatile fields: round guests' latency to 100 ms and drop their counts of signed frames."""
    guests = [guest | {"ms": round(guest["ms"], -2)} for guest in desktop.get("guests", ())]
    return {**desktop, "guests": [{name: fact for name, fact in guest.items() if name != "signed"} for guest in guests]}


class EventStream(StreamedBody):
    """The event stream of one client, which counts towards the client's limit while it is open."""

    def __init__(self, events: AsyncIterator[str], watching: Counter[str], whose: str) -> None:
        super().__init__(events, media_type="text/event-stream")
        self._watching = watching
        self._whose = whose

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send the response as an ASGI application. Raises RateLimitError if too many streams are open."""
        if self._watching[self._whose] >= STREAMS_MAX:
            raise RateLimitError(POLL_S, f"you already have {STREAMS_MAX} event streams open: close one first")
        self._watching[self._whose] += 1
        try:
            await super().__call__(scope, receive, send)
        finally:
            self._watching[self._whose] -= 1
