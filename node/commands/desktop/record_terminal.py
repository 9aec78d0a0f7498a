"""The terminal of `record` and `share`: signals, the progress line and the printed result."""

import os
import signal
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from types import TracebackType
from typing import Self

import trio

from consensus.ids import SessionId
from node.commands.desktop.recover import erase_expired, print_cleanup, print_closed
from node.commands.desktop.timestamps import print_hint, warn_of_missing
from node.exits import DONE, UNAVAILABLE
from node.home.data_directory import Home
from node.runtime.shutdown import is_ignored, terminal_signals, wait_disconnected
from node.sessions.recording.observer import RecordObserver, RecordResult
from node.sessions.recording.recorder import Recorder, RecordingInput, RecordingStats
from node.sessions.recording.recovery import Cleanup
from node.text.console import Console, clock, format_count, size
from node.wallet.vault import Secrets
from pipeline.proofs.extent import joined_gaps, waited_ms
from pipeline.proofs.link_guests import event_incidents
from pipeline.proofs.manifest import Manifest
from pipeline.proofs.wording import PAUSED_AT_TERMINAL


class RecordTerminal(RecordObserver):
    """An observer that prints and handles signals. As a context, it defers output failures to the end."""

    def __init__(self, home: Home, console: Console, *, shows_progress: bool = False, indicator: str = "") -> None:
        """Create the observer. `indicator` names a display on which to show that it is being recorded."""
        self._home = home
        self._console = console
        self._shows_progress = shows_progress
        self._indicator = indicator
        self._can_pause = False
        self._cleanup: Cleanup | None = None
        self._stack = ExitStack()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stack.__exit__(kind, error, trace)

    def warn(self, message: str) -> None:
        """Print a warning."""
        self._console.warn(message)

    def on_closed(self, manifest: Manifest) -> None:
        """Print that an interrupted session was closed."""
        print_closed(self._console, manifest)

    def on_cleanup(self, cleanup: Cleanup) -> None:
        """Print what was recovered or deleted."""
        self._cleanup = cleanup
        print_cleanup(self._console, cleanup)

    @asynccontextmanager
    async def while_recording(self, recorder: Recorder, source: RecordingInput) -> AsyncIterator[None]:
        """Handle signals and a closed terminal, and show the progress and the indicator."""
        console = self._console
        self._can_pause = source.can_pause
        # A file or a pipe has an end. A screen must not be recorded unnoticed, unless nohup asked for that.
        is_attended = source.can_pause and not is_ignored(signal.SIGHUP)
        self._stack.enter_context(console.deferring_failures(recorder.stop.set if is_attended else lambda: None))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_signals, recorder, nursery.cancel_scope, console)
            if source.can_pause:
                nursery.start_soon(_handle_suspend, recorder)
            if self._indicator:
                nursery.start_soon(_indicate, recorder, self._indicator, console)
            if is_attended:
                nursery.start_soon(_stop_when_disconnected, recorder, console)
            if self._shows_progress:
                nursery.start_soon(_show_progress, recorder, source, console)
            yield
            nursery.cancel_scope.cancel()

    def on_start(self, session: SessionId) -> None:
        """Print the session's ID, and how to stop it."""
        self._console.report(f"Recording session {session.hex()}", session=session)
        if self._can_pause:
            self._console.say(
                "Ctrl-C stops the recording. Ctrl-Z or `lucid-node pause` pauses it; "
                "fg or `lucid-node resume` resumes it."
            )

    def on_sealed(self, result: RecordResult) -> None:
        """Print the result."""
        _print_result(result, self._console)

    @asynccontextmanager
    async def while_stamping(self) -> AsyncIterator[None]:
        """Show what the command is waiting for. A signal ends the wait."""
        progress = self._console.progress("timestamps")
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, *terminal_signals()) as signals:

            async def cancel_on_signal(scope: trio.CancelScope) -> None:
                await anext(signals)
                scope.cancel()

            progress.show("The session is sealed. Waiting for its timestamps; Ctrl-C leaves them for later.")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cancel_on_signal, nursery.cancel_scope)
                yield
                nursery.cancel_scope.cancel()
            progress.end()

    def finish(self, result: RecordResult, secrets: Secrets) -> int:
        """Print the outcome of the timestamps, erase expired sessions from the backups, and return the exit code."""
        if result.timestamps is None:
            print_hint(self._home, self._console)
        else:
            if result.timestamps.received:
                self._console.say(f"Received {format_count(result.timestamps.received, 'timestamp')}.")
            warn_of_missing(result.timestamps, self._console)
        # A slow destination must not delay the start of the recording.
        erase_expired(self._home, secrets, self._console, self._cleanup)
        return DONE if result.complete else UNAVAILABLE


def _print_result(result: RecordResult, console: Console) -> None:
    manifest, figures = result.manifest, result.stats
    session = manifest.session.hex()
    if manifest.complete:
        console.say(
            f"Sealed {format_count(manifest.chunk_count, 'chunk')}, {size(figures.sealed)} in, "
            f"{size(figures.written)} out, "
            f"in {clock((manifest.ended - (figures.first_picture or figures.started)) / 1000)}{_pictures(figures)}."
        )
    else:
        console.say(
            f"Ended early: {result.reason}. The part sealed until then "
            f"({format_count(manifest.chunk_count, 'chunk')}) "
            "can be verified."
        )
    if waited := waited_ms(manifest.gaps):
        console.say(f"Nothing was recorded while it waited {clock(waited / 1000)} for the first guest.")
    for gap in joined_gaps(manifest.gaps):
        streams = " and ".join(stream.name.lower() for stream in gap.streams)
        console.say(f"Gap of {(gap.last - gap.first) / 1000:.1f} s in the {streams}: {gap.reason}")
    incidents = [incident.what for incident in event_incidents(manifest)]
    for incident in incidents:
        if incident != manifest.reason:
            console.say(f"Noted: {incident}")
    console.say(f"Root {manifest.root.hex()}")
    console.say(f"To verify it: lucid-node verify {session}")
    console.result(
        {
            "session": session,
            "complete": manifest.complete,
            "reason": manifest.reason,
            "chunks": manifest.chunk_count,
            "bytes_in": figures.sealed,
            "bytes_out": figures.written,
            "root": manifest.root,
            "gaps": len(manifest.gaps),
            "gap_notes": [
                {"stream": gap.stream.name.lower(), "first": gap.first, "last": gap.last, "reason": gap.reason}
                for gap in manifest.gaps
            ],
            "incidents": incidents,
            "signer": result.signer,
            "started": figures.started,
            "ended": manifest.ended,
            "pictures": figures.pictures,
            "last_change": figures.changed,
        }
    )


def _pictures(figures: RecordingStats) -> str:
    return f", {format_count(figures.pictures, 'frame')}" if figures.pictures else ""


async def _show_progress(recorder: Recorder, source: RecordingInput, console: Console) -> None:
    """Keep a progress line for the recording on the terminal."""
    progress = console.progress("sealed", total=source.total)
    try:
        while True:
            if source.total is None:
                progress.show(status_line(recorder, has_pictures=source.can_pause))
            else:
                progress.update(recorder.figures.sealed, f"({format_count(recorder.figures.chunks, 'chunk')})")
            await trio.sleep(0.5)
    finally:
        progress.end()


def status_line(recorder: Recorder, *, has_pictures: bool) -> str:
    """Return a one-line status of a recording."""
    figures = recorder.figures
    now = recorder.now()
    parts = [clock((now - figures.started) / 1000)]
    if recorder.awaits_guest:
        parts.append("NOT RECORDING YET")
    elif figures.missing and not recorder.paused:
        parts.append(f"NO VIDEO: {figures.missing}")
    elif has_pictures and figures.changed is None:
        parts.append("no video yet")
    elif figures.changed is not None:
        ago = (now - figures.changed) // 1000
        parts.append(
            f"{format_count(figures.pictures, 'frame')}, last change {f'{clock(ago)} ago' if ago > 1 else 'now'}"
        )
    parts.append(f"{size(figures.sealed)} sealed, {size(figures.taken - figures.sealed)} in the journal")
    if figures.gaps:
        parts.append(format_count(figures.gaps, "gap"))
    if recorder.paused:
        parts.append("PAUSED")
    return "  ".join(parts)


async def _indicate(recorder: Recorder, name: str, console: Console) -> None:
    """Show on the desktop that it is being recorded, with a button that stops the recording."""
    from node.sharing.indicator import DesktopView, OwnerDesktop  # most recordings do not need its libraries

    desktop = OwnerDesktop(name, recorder.stop.set, lambda: None, lambda _key, _decision: None, console.warn)

    def show() -> None:
        desktop.show(DesktopView((), None, "paused" if recorder.paused else "", is_shared=False, stays=True))

    with recorder.subscribe(on_state=show):
        async with trio.open_nursery() as nursery:
            await nursery.start(desktop.run)
            if not desktop.has_indicator:
                console.warn(
                    "this desktop shows no indicator (on Wayland it needs Xwayland and DISPLAY): stop the recording "
                    "with Ctrl-C or in the web UI"
                )
            desktop.announce_recording("Lucid is recording this screen.")


async def _signals(recorder: Recorder, scope: trio.CancelScope, console: Console) -> None:
    """Seal the session at the first signal; abandon that only after a second Ctrl-C or SIGTERM."""
    from_terminal = terminal_signals()
    was_requested = False
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, *from_terminal) as signals:
        async for number in signals:
            # A closing terminal sends several SIGHUPs, and a logout adds SIGTERM: none of that is a second request.
            if number not in from_terminal:
                if was_requested:
                    scope.cancel()  # the unsealed data stays in the journals
                    return
                was_requested = True
            if not recorder.stop.is_set():
                console.warn("stopping: sealing the remaining data")
                recorder.stop.set()


async def _stop_when_disconnected(recorder: Recorder, console: Console) -> None:
    await wait_disconnected(console.out)
    recorder.stop.set()


async def _handle_suspend(recorder: Recorder) -> None:
    """Handle Ctrl-Z: pause the recording while the process is suspended, and resume it after `fg`."""
    with trio.open_signal_receiver(signal.SIGTSTP) as signals:
        async for _ in signals:
            was_paused = recorder.paused
            recorder.pause(PAUSED_AT_TERMINAL)
            await recorder.wait_settled()
            await trio.sleep(0.5)  # let the journals write everything
            os.kill(os.getpid(), signal.SIGSTOP)
            if not was_paused:
                recorder.resume()
