"""The `record`, `pause` and `resume` commands. Recording works alongside the daemon and other recorders."""

import argparse
import os
import signal
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from consensus.ids import SessionId
from node import value_parsers
from node.command_tor import CommandTor, open_command_tor
from node.commands.options import CommandParser, SingleValue
from node.commands.recover import apply_retention, print_closed, print_recovered, run_guarded
from node.commands.recover import now as wall_clock
from node.commands.timestamps import finish_stamping, open_stamper, print_hint
from node.config import Home, display
from node.console import Console, clock, format_count, size
from node.exits import DONE, UnavailableError, UsageError
from node.portal_access import open_desktop_portal
from node.sessions.library import close_interrupted, reclaim
from node.sessions.local import LocalSessions
from node.sessions.open_home import open_for_writing
from node.sessions.pause_control import PAUSE, RESUME, request_state, wait_for_video
from node.sessions.record_to_home import Beside, record
from node.sessions.recorder import DesktopOptions, Recorder, RecordingInput, RecordingStats
from node.sessions.recorder_api import HomeLedger
from node.sessions.timestamps.stamper import Stamper, StampingLedger
from node.shutdown import is_ignored, terminal_signals, wait_disconnected
from node.store import StoreBusyError
from node.store.migrate import ClusterUnavailableError
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets
from pipeline.proofs.link_guests import event_incidents
from pipeline.proofs.manifest import Manifest, Opening
from pipeline.sealing.chunk import Bounds
from pipeline.sources.audit_programs import EventSink, poll_programs
from pipeline.sources.audit_trace import DesktopTrace
from pipeline.sources.portal.session import PortalSession
from pipeline.stores import Ledger

PICK_WINDOW: Final = "\0"
"""The value of --window without a title. No command line can contain it."""
NEEDS_AUDIT: Final = (
    "programs and files are recorded in the audit trail, which is off: set audit = true under [record] in config.toml, "
    "and leave --no-audit out"
)


def run_record(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Record a desktop, a file or a pipe."""
    if args.input is not None:
        _refuse_screen_options(args)
    return run_guarded(partial(_record, args, home, console))


def _refuse_screen_options(args: argparse.Namespace) -> None:
    given = [
        f"--{name}" for name in ("monitor", "window", "fps", "encoder", "audit", "indicator") if getattr(args, name)
    ]
    given += ["--audit-programs"] if args.audit_programs else []
    given += ["--choose-again"] if args.choose_again else []
    given += ["--sound"] if args.sound not in {None, "off"} else []
    if given:
        raise UsageError(
            f"--input records bytes as they are, so options for a screen do not apply: remove {', '.join(given)}"
        )


async def _record(args: argparse.Namespace, home: Home, console: Console) -> int:
    home.check()
    config = home.config()
    secrets = await trio.to_thread.run_sync(unlock, home, args.passphrase_file)
    async with open_command_tor(home, config) as tor:
        return await record_with(args, home, console, secrets, tor)


async def record_with(
    args: argparse.Namespace,
    home: Home,
    console: Console,
    secrets: Secrets,
    tor: CommandTor,
    beside: Beside | None = None,
) -> int:
    """Record a session until it ends. `beside` is an optional task that runs during the recording, as for `share`."""
    config = home.config()
    # A running daemon owns the store and closes interrupted sessions itself. If the cluster is unreachable, this
    # session's records are spooled.
    with suppress(StoreBusyError, ClusterUnavailableError):
        async with open_for_writing(home, config, secrets) as opened:
            await close_interrupted(opened.library, wall_clock, partial(print_closed, console))
            print_recovered(console, opened, *await reclaim(opened.library))
            await apply_retention(console, opened)
    async with open_stamper(home, config, tor) as stamper, AsyncExitStack() as desktop:
        return await _record_into(args, home, console, secrets, beside, stamper, desktop)


async def _record_into(
    args: argparse.Namespace,
    home: Home,
    console: Console,
    secrets: Secrets,
    beside: Beside | None,
    stamper: Stamper | None,
    desktop: AsyncExitStack,
) -> int:
    recorder = Recorder()
    manifest = None
    subject = await _subject(recorder, args, home, console, desktop)
    # A file or a pipe has an end. A screen must not be recorded unnoticed, unless nohup asked for that.
    is_attended = subject.can_pause and not is_ignored(signal.SIGHUP)

    def begun(session: SessionId) -> None:
        console.report(f"Recording session {session.hex()}", session=session)
        if subject.can_pause:
            console.say(
                "Ctrl-C stops the recording. Ctrl-Z or `lucid-node pause` pauses it; "
                "fg or `lucid-node resume` resumes it."
            )

    def ledger_of(session: SessionId) -> Ledger:
        ledger = HomeLedger(home, session, tell=console.warn)
        return ledger if stamper is None else StampingLedger(ledger, session, stamper)

    with console.deferring_failures(recorder.stop.set if is_attended else lambda: None):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_signals, recorder, nursery.cancel_scope, console)
            if args.duration is not None:
                nursery.start_soon(_stop_after, args.duration, recorder, subject)
            if subject.can_pause:
                nursery.start_soon(_handle_suspend, recorder)
            if args.indicator and args.command_name == "record":  # `share` draws its own
                nursery.start_soon(_indicate, recorder, args.display or display() or "", console)
            if is_attended:
                nursery.start_soon(_stop_when_disconnected, recorder, console)
            manifest = await record(
                recorder,
                subject,
                LocalSessions.of(home),
                secrets,
                ledger_of,
                bounds=Bounds(*args.chunk_bytes) if args.chunk_bytes else Bounds(),
                begun=begun,
                beside=beside or partial(_show, subject, console),
                warn=console.warn,
            )
            nursery.cancel_scope.cancel()
        await desktop.aclose()  # the desktop's indicator should not stay on while timestamps are fetched
        if manifest is None:
            raise UnavailableError("stopped immediately: `lucid-node recover` closes this session from its journals")
        code = _report(manifest, recorder, secrets, console)
        if stamper is None:
            print_hint(home, console)
        else:
            await finish_stamping(stamper, console)
        return code


async def _subject(
    recorder: Recorder, args: argparse.Namespace, home: Home, console: Console, desktop: AsyncExitStack
) -> RecordingInput:
    """Open what is to be recorded. A portal session lasts until `desktop` is closed."""
    if args.input is not None:
        return await recorder.file(args.input)
    name = args.display or display()
    if name is None:
        raise UsageError("there is no display to record: name one with --display :N, or a file with --input FILE")
    config = home.config()
    picks_window = args.window == PICK_WINDOW

    async def open_portal() -> PortalSession:
        opening = open_desktop_portal(
            home,
            name,
            console.warn,
            is_shared=args.live,
            window=picks_window,
            monitor=args.monitor or "",
            choose_again=args.choose_again,
        )
        return await desktop.enter_async_context(opening)

    options = DesktopOptions(
        fps=args.fps or config.fps,
        encoder=args.encoder or config.encoder,
        audit=config.audit if args.audit is None else args.audit,
        titles=config.titles,
        sound=args.sound or config.sound,
        monitor=args.monitor or "",
        window="" if picks_window else args.window or "",
        policy=args.policy,
        live=args.live,
        baseline=args.baseline,
        picks_window=picks_window,
        open_portal=open_portal,
        watch_resources=_resource_watcher(args, name),
    )
    if options.watch_resources is not None and not options.audit:
        raise UsageError(NEEDS_AUDIT)
    return await recorder.screen(name, options)


def _resource_watcher(args: argparse.Namespace, name: str) -> Callable[[EventSink], Awaitable[None]] | None:
    """Return the task that reports the programs and files of the display `name`, if they are to be recorded."""
    trace: DesktopTrace | None = args.trace
    if trace is not None:
        return trace.follow
    is_wanted = args.audit_programs or args.audit_files
    return partial(poll_programs, name, wants_files=args.audit_files) if is_wanted else None


def _report(manifest: Manifest, recorder: Recorder, secrets: Secrets, console: Console) -> int:
    session = manifest.session.hex()
    figures = recorder.figures
    if manifest.complete:
        console.say(
            f"Sealed {format_count(manifest.chunk_count, 'chunk')}, {size(figures.sealed)} in, "
            f"{size(figures.written)} out, "
            f"in {clock((manifest.ended - figures.started) / 1000)}{_pictures(figures)}."
        )
    else:
        console.say(
            f"Ended early: {manifest.reason}. The part sealed until then "
            f"({format_count(manifest.chunk_count, 'chunk')}) "
            "can be verified."
        )
    for gap in manifest.gaps:
        console.say(f"Gap of {(gap.last - gap.first) / 1000:.1f} s in the {gap.stream.name.lower()}: {gap.reason}")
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
            "signer": secrets.identity.public,
            "started": figures.started,
            "ended": manifest.ended,
            "pictures": figures.pictures,
            "last_change": figures.changed,
        }
    )
    return DONE if manifest.complete else UnavailableError.code


def _pictures(figures: RecordingStats) -> str:
    return f", {format_count(figures.pictures, 'frame')}" if figures.pictures else ""


# Tasks that run during a recording


async def _show(
    subject: RecordingInput, console: Console, recorder: Recorder, _opening: Opening, _folder: Path
) -> None:
    """Keep a progress line for the recording on the terminal."""
    progress = console.progress("sealed", total=subject.total)
    try:
        while True:
            if subject.total is None:
                progress.show(status_line(recorder, has_pictures=subject.can_pause))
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
    if figures.missing and not recorder.paused:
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

    recorder.on_state = show
    show()
    async with trio.open_nursery() as nursery:
        await nursery.start(desktop.run)
        desktop.announce("recording", "Lucid is recording this screen.")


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
            recorder.pause("paused at the terminal")
            await recorder.wait_settled()
            await trio.sleep(0.5)  # let the journals write everything
            os.kill(os.getpid(), signal.SIGSTOP)
            if not was_paused:
                recorder.resume()


async def _stop_after(seconds: float, recorder: Recorder, subject: RecordingInput) -> None:
    if subject.can_pause:
        await recorder.seen.wait()  # measure the duration from the first frame
    await trio.sleep(seconds)
    recorder.stop.set()


# Pause and resume


def run_pause(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Pause a running recording."""
    return _request(PAUSE, args, home, console)


def run_resume(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Resume a paused recording."""
    return _request(RESUME, args, home, console)


def _request(what: str, args: argparse.Namespace, home: Home, console: Console) -> int:
    home.check()
    session, changed = request_state(home.journals, what, args.session)
    name = session.hex()[:12]
    if what == PAUSE:
        console.say(
            f"Session {name} is {'' if changed else 'already '}paused: nothing is recorded until `lucid-node resume`."
        )
    elif missing := wait_for_video(home.journals.of(session)):
        console.say(f"Session {name} {'is resumed' if changed else 'was not paused'}, but has no video yet: {missing}.")
    else:
        console.say(f"Session {name} is being recorded{' again' if changed else ', and was not paused'}.")
    console.result({"session": session, "state": "paused" if what == PAUSE else "recording", "changed": changed})
    return DONE


def define_record(parser: CommandParser) -> None:
    """Define `lucid-node record`."""
    parser.describe(
        run_record,
        "Recording continues until you press Ctrl-C, the process receives SIGTERM or the input ends. Ctrl-Z or "
        "`lucid-node pause` pauses it; `fg` or `lucid-node resume` resumes it. A pause, "
        "a system suspend and a lost screen are recorded as signed gaps.",
        "X11 and Wayland sessions can be recorded. On Wayland, GNOME and KDE Plasma first ask for your consent in a "
        "dialog, in which you select the monitors, and can remember it. Locking the screen causes a gap, and the "
        "desktop's own stop button ends the recording.",
        "The window, monitor and sound device are selected once, when the recording starts. "
        "While one is unavailable the recording has a gap, and nothing else is recorded in its place.",
        "`--window` selects the window with this ID, else with exactly this title, else with this part of a title or "
        "this class. Several matches are refused and listed with their IDs. The recording follows the window if its "
        "title changes. Minimising the window causes a gap, and after it closes the gap lasts until the recording "
        "ends. Windows in front of it, their titles, and its own menus and dialogs are not recorded. "
        "Parts that the program has not painted yet appear as stripes.",
        "On GNOME and KDE Plasma with Wayland, give `--window` without a title and pick the window in the dialog. "
        "There, minimising causes no gap: the window is still recorded, and closing it ends the recording.",
        "`--monitor` follows the selected connector, such as HDMI-1, even if the numbering or the primary monitor "
        "changes. `--sound` stays with the device that was the default at the start: "
        "to record a headset that you plug in later, start a new recording.",
        examples=[
            "lucid-node record --duration 10s",
            "lucid-node record --monitor 1 --sound",
            "lucid-node record --window Firefox",
            "lucid-node record --input server.log",
        ],
    )
    source = parser.add_mutually_exclusive_group()
    source.add_argument(
        "--display",
        metavar=":N",
        action=SingleValue,
        help="the X or Wayland display to record (default: $DISPLAY, else $WAYLAND_DISPLAY)",
    )
    source.add_argument(
        "--input",
        metavar="FILE",
        action=SingleValue,
        help="record the bytes of this file instead of a screen; - is standard input",
    )
    area = parser.add_mutually_exclusive_group()
    area.add_argument(
        "--monitor",
        metavar="NAME",
        action=SingleValue,
        help="record one monitor: its name, its number starting at 1, or `primary`",
    )
    area.add_argument(
        "--window",
        metavar="TITLE",
        nargs="?",
        const=PICK_WINDOW,
        action=SingleValue,
        help="record one window: its title, a part of its title, or its ID; on Wayland, omit TITLE to pick it",
    )
    parser.add_argument(
        "--duration",
        metavar="TIME",
        type=value_parsers.duration,
        help="stop after this time, such as 90s, 5m, 1:30 or 2h (default: no limit)",
    )
    parser.add_argument(
        "--fps",
        metavar="N",
        type=value_parsers.fps,
        help="frames per second, 1 to 60 (default: record.fps in config.toml, else 15)",
    )
    parser.add_argument(
        "--encoder",
        metavar="NAME",
        action=SingleValue,
        help=(
            "the FFmpeg H.264 encoder; `auto` uses the first that works (default: record.encoder in config.toml, "
            "else auto)"
        ),
    )
    parser.add_argument(
        "--audit",
        action=argparse.BooleanOptionalAction,
        help=(
            "record an audit trail of key classes, focus changes and clipboard owners (default: "
            "record.audit in config.toml, else on)"
        ),
    )
    parser.add_argument(
        "--chunk-bytes",
        metavar="LOW:HIGH",
        type=value_parsers.chunk_bytes,
        help="the minimum and maximum size of a chunk (default: 8000000:16000000)",
    )
    parser.add_argument(
        "--indicator", action="store_true", help="show on the screen that it is being recorded, with a Stop button"
    )
    parser.keep_abbreviations("--chunk-bytes", "--audit", "--input")
    add_programs_option(parser)
    add_sound_option(parser)
    add_portal_options(parser)
    parser.set_defaults(policy=None, live=False, baseline=False, audit_files=False)


def add_programs_option(parser: CommandParser) -> None:
    """Add the option that records which programs start."""
    parser.add_argument(
        "--audit-programs",
        action="store_true",
        help="record the name of each program that starts on the desktop in the audit trail, without its arguments",
    )
    parser.set_defaults(trace=None)


def add_portal_options(parser: CommandParser) -> None:
    """Add the options for desktops that are captured through the desktop portal."""
    parser.add_argument(
        "--choose-again",
        action="store_true",
        help="on GNOME and KDE Plasma, ignore your remembered consent and show the desktop's dialog again",
    )


def define_pause(parser: CommandParser) -> None:
    """Define `lucid-node pause`."""
    parser.describe(
        run_pause,
        "Nothing is recorded until you run `lucid-node resume`. The pause appears in the recording as a signed gap.",
        examples=["lucid-node pause"],
    )
    parser.add_argument(
        "session", metavar="SESSION", nargs="?", help="the session to pause, if several are being recorded"
    )


def define_resume(parser: CommandParser) -> None:
    """Define `lucid-node resume`."""
    parser.describe(run_resume, examples=["lucid-node resume"])
    parser.add_argument(
        "session", metavar="SESSION", nargs="?", help="the session to resume, if several are being recorded"
    )


def add_sound_option(parser: CommandParser) -> None:
    """Add `--sound`, which `record` and `share` have in common."""
    parser.add_argument(
        "--sound",
        nargs="?",
        const="desktop",
        choices=("desktop", "mic", "off"),
        help=(
            "record the desktop's audio output, or with `mic` the default microphone (default: "
            "record.sound in config.toml, else off)"
        ),
    )
