"""The `record` action. It works alongside the daemon and other recorders.

Tor, timestamps and the desktop portal are imported only by a recording that uses them, since they are slow to load.
"""

from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from node.exits import UnavailableError, UsageError
from node.files.failures import reporting_failure
from node.home.data_directory import Home, display
from node.network_spec.membership import network_in
from node.runtime.calendar_waits import wait_period
from node.sessions.clock_floor import clock_behind
from node.sessions.library import CLEANUP, CLEANUP_FAILED
from node.sessions.local import LocalSessions
from node.sessions.open_home import open_for_writing
from node.sessions.recording.disk_space import check_space, watch_space
from node.sessions.recording.failures import explained_failures
from node.sessions.recording.journal_lock import recording_lock
from node.sessions.recording.observer import RecordObserver, RecordResult
from node.sessions.recording.pause_control import serve_pause_requests
from node.sessions.recording.recorder import DesktopOptions, Recorder, RecordingInput, new_session_terms
from node.sessions.recording.recorder_api import HomeLedger
from node.sessions.recording.recovery import clean_up
from node.sessions.recording.request import NEEDS_AUDIT, PICK_WINDOW, RecordRequest
from node.sessions.recording.spool import has_spool
from node.store import StoreBusyError
from node.store.migrate import ClusterUnavailableError
from node.text.request_fields import check_type
from node.wallet.passphrases import require_own_keys
from node.wallet.vault import Secrets
from pipeline import durable
from pipeline.proofs.manifest import Manifest, Note, Opening, new_note
from pipeline.proofs.policy import POLICY_FILE, Policy, policy_incidents, sign_policy
from pipeline.proofs.wording import CLOCK_BEHIND
from pipeline.sealing.chunk import Bounds
from pipeline.sealing.participants import remove_session_files, save_notes
from pipeline.session import SessionStorage
from pipeline.sources.activity.audit_programs import EventSink, poll_programs
from pipeline.stores import Ledger

if TYPE_CHECKING:
    from node.sessions.timestamps.stamper import Stamper
    from node.transport.command_tor import CommandTor
    from pipeline.sources.activity.audit_trace import DesktopTrace
    from pipeline.sources.portal.session import PortalSession

FINAL_WAIT_S: Final = 30
"""How long a recording waits for the last timestamps after its session is sealed."""


@dataclass(frozen=True, slots=True)
class Hosting:
    """What the host of a shared desktop adds to its recording."""

    run: Callable[[Recorder, Opening, Path], Awaitable[None]]
    """A task that receives the session's journal directory, and is cancelled when the session is sealed."""
    tor: "CommandTor"
    """The host's tor, which timestamp requests use too."""
    policy: Policy | None = None
    baseline: bool = False
    """Whether to encode H.264 Constrained Baseline."""
    audit_files: bool = False
    trace: "DesktopTrace | None" = None
    """The source of programs and files on a fresh desktop."""
    account: str = ""
    """The user who runs the desktop's programs, if it is another than the recorder's."""
    ignores_quota: bool = False
    """Whether this is a rescue visit, without which the absent owner could not raise the quota."""
    awaits_guest: bool = False
    """Whether nothing is captured until the host calls `Recorder.begin`."""


async def record(
    home: Home,
    secrets: Secrets,
    request: RecordRequest,
    *,
    observer: RecordObserver | None = None,
    stop: trio.Event | None = None,
    hosting: Hosting | None = None,
) -> RecordResult:
    """Record a session until its duration is over, its input ends or `stop` is set. Raises CommandError, OSError."""
    check_type("home", home, Home)
    check_type("secrets", secrets, Secrets)
    check_type("request", request, RecordRequest)
    request.check()
    home.check()
    require_own_keys(home, secrets)
    observer = observer or RecordObserver()
    with explained_failures():
        # A running daemon owns the store and closes interrupted sessions itself. If the cluster is unreachable, this
        # session's records are spooled.
        with suppress(StoreBusyError, ClusterUnavailableError):
            async with open_for_writing(home, home.config(), secrets) as opened:
                with reporting_failure(home.path, CLEANUP, CLEANUP_FAILED), suppress(ClusterUnavailableError):
                    await clean_up(opened, observer.on_closed, observer.on_cleanup)
        async with AsyncExitStack() as stack:
            stamper = await _start_stamper(home, hosting, stack)
            result = await _Recording(home, secrets, request, observer, hosting, stamper, Recorder(stop=stop)).run()
            observer.on_sealed(result)
            if stamper is not None:
                stamper.close()
                async with observer.while_stamping():
                    with trio.move_on_after(FINAL_WAIT_S):
                        await stamper.finished.wait()
                result = replace(result, timestamps=stamper.result())
    return result


async def _start_stamper(home: Home, hosting: Hosting | None, stack: AsyncExitStack) -> "Stamper | None":
    """Request timestamps until `stack` closes, unless they are off."""
    config = home.config()
    if config.timestamps != "on":
        return None
    from node.sessions.timestamps.requests import open_stamper
    from node.transport.command_tor import open_command_tor

    tor = hosting.tor if hosting else await stack.enter_async_context(open_command_tor(home, config))
    return await stack.enter_async_context(open_stamper(home, tor))


@dataclass(frozen=True, slots=True)
class _Recording:
    """One session, from opening its source to its manifest."""

    home: Home
    secrets: Secrets
    request: RecordRequest
    observer: RecordObserver
    hosting: Hosting | None
    stamper: "Stamper | None"
    recorder: Recorder

    async def run(self) -> RecordResult:
        manifest = None
        async with AsyncExitStack() as portal:  # the desktop's indicator should not stay on for the timestamps
            name = self.request.input
            source = await (self._open_screen(portal) if name is None else self.recorder.file(name))
            async with self.observer.while_recording(self.recorder, source):
                manifest = await self._write(source)
        if manifest is None:
            raise UnavailableError("stopped immediately: `lucid-node recover` closes this session from its journals")
        return RecordResult(manifest, self.recorder.figures, self.secrets.identity.public)

    async def _open_screen(self, portal: AsyncExitStack) -> RecordingInput:
        """Open the display. If it needs a portal session, that lasts until `portal` is closed."""
        request, hosting, config = self.request, self.hosting, self.home.config()
        name = request.display or display()
        if name is None:
            raise UsageError("there is no display to record: name one with --display :N, or a file with --input FILE")
        picks_window = request.window == PICK_WINDOW

        async def open_portal() -> "PortalSession":
            from node.sessions.recording.portal_access import open_desktop_portal

            session = open_desktop_portal(
                self.home,
                name,
                self.observer.warn,
                is_shared=hosting is not None,
                window=picks_window,
                monitor=request.monitor or "",
                choose_again=request.choose_again,
            )
            return await portal.enter_async_context(session)

        options = DesktopOptions(
            fps=request.fps or config.fps,
            encoder=request.encoder or config.encoder,
            audit=config.audit if request.audit is None else request.audit,
            titles=config.titles,
            sound=request.sound or config.sound,
            monitor=request.monitor or "",
            window="" if picks_window else request.window or "",
            picks_window=picks_window,
            open_portal=open_portal,
            watch_resources=self._resource_watcher(name),
        )
        if hosting is not None:
            options = replace(options, live=True, policy=hosting.policy, baseline=hosting.baseline)
            if hosting.awaits_guest:
                self.recorder.await_guest()
        if options.watch_resources is not None and not options.audit:
            raise UsageError(NEEDS_AUDIT)
        return await self.recorder.screen(name, options)

    def _resource_watcher(self, name: str) -> Callable[[EventSink], Awaitable[None]] | None:
        """Return the task that reports the programs and files of the display `name`, if they are to be recorded."""
        if self.hosting is not None and self.hosting.trace is not None:
            return self.hosting.trace.follow
        wants_files = self.hosting is not None and self.hosting.audit_files
        is_wanted = self.request.audit_programs or wants_files
        account = self.hosting.account if self.hosting else ""
        return partial(poll_programs, name, wants_files=wants_files, account=account) if is_wanted else None

    async def _write(self, source: RecordingInput) -> Manifest:
        """Write the session into the data directory. `lucid-node pause` works in the meantime."""
        recorder, warn = self.recorder, self.observer.warn
        bounds = Bounds(*self.request.chunk_bytes) if self.request.chunk_bytes else Bounds()
        params = new_session_terms(self.secrets, source, network_in(self.home.network), recorder.now(), bounds)
        opening = params.opening
        local = LocalSessions.of(self.home)
        chunks = local.open_chunks() if self.hosting and self.hosting.ignores_quota else local.open_chunks_with_quota()
        if shortage := check_space(chunks, source.total):
            self.observer.on_low_space(shortage)
        local.links.note_recording(opening.session)
        folder = self.home.journals.ensure(opening.session)
        ledger: Ledger = HomeLedger(self.home, opening.session, notify=warn)
        if self.stamper is not None:
            ledger = self.stamper.wrap(ledger, opening.session)
        failures = list[Exception]()

        async def host(hosting: Hosting) -> None:
            try:
                await hosting.run(recorder, opening, folder)
            except* Exception as group:  # such as a closed terminal or a logout: seal first
                failures.append(group)
                recorder.stop.set()

        with recording_lock(folder):
            await self._note_suspect_clock(opening, folder)
            if source.policy is not None:
                signed = sign_policy(source.policy, self.secrets.identity, opening.network)
                durable.replace(folder / POLICY_FILE, signed)
                recorder.notes += map(Note, policy_incidents(signed, opening.started))
            async with trio.open_nursery() as nursery:
                if source.can_pause:
                    nursery.start_soon(serve_pause_requests, recorder, folder)
                if self.request.duration is not None:
                    nursery.start_soon(self._stop_after, self.request.duration, source)
                if self.hosting is not None:
                    nursery.start_soon(host, self.hosting)
                nursery.start_soon(watch_space, chunks, self.observer.on_low_space)
                started = partial(self.observer.on_start, opening.session)
                manifest = await recorder.record(params, SessionStorage(chunks, ledger, folder), source, started)
                nursery.cancel_scope.cancel()
            remove_session_files(folder)
        with suppress(OSError):
            folder.rmdir()
        if has_spool(folder):
            warn(
                f"this session's records are queued in {folder}: it will be listed once the node responds, "
                "or after you run `lucid-node recover`"
            )
        if failures:
            raise failures[0]
        return manifest

    async def _note_suspect_clock(self, opening: Opening, folder: Path) -> None:
        """Warn about a clock that is behind, and have the manifest say so, also after a crash."""
        if cause := await trio.to_thread.run_sync(clock_behind, self.home, opening.started):
            self.observer.warn(f"{cause}, so this recording gets a wrong time: set the clock")
            note = new_note(opening.started, CLOCK_BEHIND)
            await trio.to_thread.run_sync(save_notes, folder, [note])
            self.recorder.notes.append(note)

    async def _stop_after(self, seconds: float, source: RecordingInput) -> None:
        if source.can_pause and not self.recorder.awaits_guest:  # a guest may never come
            await self.recorder.seen.wait()  # measure the duration from the first frame
        await wait_period(seconds)
        self.recorder.stop.set()
