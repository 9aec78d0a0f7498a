"""Which monitor each stream shows, and which of them the owner chose.

Every property of a stream is optional, and the order of the streams means nothing. KDE Plasma sends no position before
6.6. Its RemoteDesktop streams all monitors without offering a choice, and its ScreenCast restores a consent to
whichever monitor is now at the remembered position. Lucid therefore remembers the chosen monitors itself.
"""

import json
import subprocess
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

import trio

from pipeline.sources.portal import consent
from pipeline.sources.portal.bus import PortalError
from pipeline.sources.portal.layout import PortalStream
from pipeline.sources.portal.options import Connectors, PortalOptions
from pipeline.sources.rectangles import Rect

LOOKUP_S: Final = 5.0
UNIDENTIFIED: Final = (
    "the desktop does not say which monitor each picture shows: check that `pw-dump` is installed (the package "
    "pipewire-bin or pipewire-utils), and select whole monitors in the dialog, not the workspace or a region"
)
_KWIN_NODE: Final = "kwin-screencast-"
"""KWin names a monitor's PipeWire stream with this and the connector (screencaststream.cpp, screencastmanager.cpp)."""


async def identify(streams: Sequence[PortalStream], connectors: Connectors) -> tuple[PortalStream, ...]:
    """Return the streams from left to right, with the name and place of each one's monitor if that is certain."""
    identified = []
    for stream in streams:
        names = [name for name, rect in connectors.items() if _shows(stream, rect)]
        if len(names) != 1 and connectors and (name := await _kwin_connector(stream.node)) in connectors:
            identified.append(replace(stream, name=name, position=connectors[name][:2], size=connectors[name].size))
        else:  # monitors that share a place mirror each other
            identified.append(replace(stream, name=min(names, default="")))
    return tuple(sorted(identified, key=lambda stream: stream.position or (0, 0)))


def _shows(stream: PortalStream, monitor: Rect) -> bool:
    """Return whether a stream has a monitor's place. A region in its corner has not; a scaled size may be rounded."""
    is_whole = all(abs(ours - its) <= 1 for ours, its in zip(stream.size or monitor.size, monitor.size, strict=True))
    return is_whole and stream.position == (monitor.left, monitor.top)


async def _kwin_connector(node: int) -> str:
    with trio.move_on_after(LOOKUP_S), suppress(OSError, ValueError, LookupError, TypeError):
        command = ["pw-dump", "--no-colors", str(node)]
        done = await trio.run_process(command, capture_stdout=True, stderr=subprocess.DEVNULL, check=False)
        # Changes that happen meanwhile follow as further arrays.
        objects, _ = json.JSONDecoder().raw_decode(done.stdout.decode())
        (name,) = (str(one["info"]["props"]["media.name"]) for one in objects if one["id"] == node)
        return name.removeprefix(_KWIN_NODE) if name.startswith(_KWIN_NODE) else ""
    return ""


def _identity(stream: PortalStream, connectors: Connectors) -> str:
    """Return what recognises a stream in a restored session. Without a name, that needs an unchanged layout."""
    return stream.name or json.dumps([stream.id, stream.position, stream.size, sorted(connectors.items())])


def _find_monitor(streams: Sequence[PortalStream], wanted: str) -> PortalStream:
    """Return the stream that `--monitor` names. Raises PortalError."""
    if len(streams) > 1 and not all(stream.position for stream in streams):
        raise PortalError(UNIDENTIFIED)
    for number, stream in enumerate(streams, 1):
        if wanted.lower() in {stream.name.lower(), str(number)} or (wanted == "primary" and len(streams) == 1):
            return stream
    shared = ", ".join(f"{number} {stream.name}".strip() for number, stream in enumerate(streams, 1))
    raise PortalError(
        f"“{wanted}” is not one of the shared monitors ({shared}): name one of them, or share another with "
        "--choose-again"
    )


class MonitorChoice:
    """The monitors that the owner chose for a recording. A chosen monitor is never replaced by another."""

    def __init__(self, options: PortalOptions, *, is_plasma: bool, with_input: bool) -> None:
        self._options, self._is_plasma = options, is_plasma
        self._gets_all = is_plasma and with_input
        """Whether the desktop streams every monitor without asking which."""
        self._file = options.token_file and options.token_file.with_suffix(".monitors")
        self._chosen = set(
            consent.load_token(self._file).splitlines() if self._file and not options.choose_again else ()
        )
        """The identities of the monitors that the owner picked on Plasma."""
        self._only = self._only_name = ""
        """The identity and the name of the monitor that `--monitor` meant at the start."""
        self._places: Connectors = {}
        """Where the monitors of the desktop's latest session were when it started."""
        self._has_unknown = False
        """Whether Plasma streams a region or an unidentified monitor in that session, so that every monitor counts."""
        self.last_stream: PortalStream | None = None
        """The stream that the desktop listed last in that session, whether or not it was chosen."""

    async def offer(self, pick: Callable[[], Awaitable[Sequence[PortalStream]]]) -> None:
        """Call `pick` if the desktop will not ask for monitors, and no earlier choice applies. Raises PortalError."""
        if not self._gets_all or self._options.monitor:
            return
        present = set(await self._options.connectors())
        if not self._chosen and len(present) <= 1:
            self._remember(present)
        elif not self._chosen or not self._chosen <= present:
            picked = {stream.name for stream in await pick()}
            if not picked or "" in picked:
                raise PortalError(UNIDENTIFIED)
            self._remember(picked)
        elif self._chosen != present:
            self._options.notify(f"guests see only {', '.join(sorted(self._chosen))}: --choose-again selects others")

    async def select(self, streams: Sequence[PortalStream], *, is_restored: bool) -> tuple[PortalStream, ...]:
        """Return the streams to record, or none if the owner has to choose again. Raises PortalError."""
        connectors = await self._options.connectors()
        streams = await self._locate(streams, connectors)
        if self._is_plasma and not self._gets_all:
            identities = {_identity(stream, connectors) for stream in streams}
            if is_restored and self._chosen and identities != self._chosen:
                return ()
            self._remember(identities)
        if self._options.monitor:
            return self._narrow(streams, connectors, is_restored=is_restored)
        if not self._gets_all or (len(streams) == 1 and not self._chosen):
            return streams
        if not self._chosen or not all(stream.name for stream in streams):
            raise PortalError(UNIDENTIFIED)
        return tuple(stream for stream in streams if stream.name in self._chosen)

    async def has_moved(self) -> bool:
        """Return whether a monitor of the desktop's latest session has since been moved, resized or switched off."""
        now = await self._options.connectors() if self._places else {}
        return bool(now) and any(now.get(name) != rect for name, rect in self._places.items())

    async def may_all_be_gone(self) -> bool:
        """Return whether every stream of the desktop's latest session may have lost its monitor."""
        if self._has_unknown:
            return await self.has_moved()
        now = await self._options.connectors() if self._places else {}
        return bool(now) and self._places.keys().isdisjoint(now)

    async def find_missing(self) -> str:
        """Return the name of the monitor that `--monitor` meant if it is switched off, or else an empty string."""
        now = await self._options.connectors() if self._only_name else {}
        return self._only_name if now and self._only_name not in now else ""

    async def _locate(self, streams: Sequence[PortalStream], connectors: Connectors) -> tuple[PortalStream, ...]:
        """Identify the streams of a new session, and note where their monitors are."""
        if self._gets_all and len(streams) == len(connectors) == 1:
            (rect,) = connectors.values()
            streams = [replace(streams[0], position=rect[:2], size=rect.size)]
        last = streams[-1].node
        streams = await identify(streams, connectors)
        self.last_stream = next(stream for stream in streams if stream.node == last)
        names = {stream.name for stream in streams}
        self._has_unknown = self._is_plasma and "" in names
        self._places = {name: rect for name, rect in connectors.items() if name in names or self._has_unknown}
        return streams

    def _narrow(
        self, streams: Sequence[PortalStream], connectors: Connectors, *, is_restored: bool
    ) -> tuple[PortalStream, ...]:
        if not self._only:
            matches = [_find_monitor(streams, self._options.monitor)]
        elif not self._only_name and not is_restored and not self._gets_all:
            matches = list(streams)  # nothing recognises the monitor after a dialog, unless it alone was selected
        else:
            matches = [stream for stream in streams if _identity(stream, connectors) == self._only]
        if len(matches) != 1:
            return ()
        self._only, self._only_name = _identity(matches[0], connectors), matches[0].name
        return (matches[0],)

    def _remember(self, identities: set[str]) -> None:
        self._chosen = identities
        if self._file is not None:
            try:
                consent.store_token(self._file, "\n".join(sorted(identities)))
            except OSError as problem:
                self._options.notify(f"your choice of monitors cannot be remembered ({problem})")
