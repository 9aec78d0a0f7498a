"""The `record`, `pause` and `resume` commands. Recording works alongside the daemon and other recorders."""

import argparse
from dataclasses import fields
from functools import partial

import trio

from node.commands.backups.reminders import mention_overdue_backup
from node.commands.desktop.job_options import add_job_options
from node.commands.desktop.record_terminal import RecordTerminal
from node.commands.options import CommandParser, SingleValue, logged
from node.exits import DONE
from node.home.data_directory import Home, display
from node.jobs.options import RECORD
from node.sessions.recording.pause_control import PAUSE, RESUME, request_state, wait_for_video
from node.sessions.recording.record import record
from node.sessions.recording.request import RecordRequest
from node.text import value_parsers
from node.text.console import Console
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets


def run_record(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Record a desktop, a file or a pipe."""
    request = RecordRequest(**{field.name: getattr(args, field.name) for field in fields(RecordRequest)})
    if args.at_login:
        from node.commands.desktop.record_at_login import run_at_login  # most recordings do not need its libraries

        return run_at_login(args.at_login, request, args.passphrase_file, home, console)
    request.check(has_indicator=args.indicator)
    home.check()
    home.config()  # report invalid settings before asking for the passphrase
    mention_overdue_backup(home, console)
    return run_record_request(request, home, console, unlock(home, args.passphrase_file), has_indicator=args.indicator)


def run_record_request(
    request: RecordRequest, home: Home, console: Console, secrets: Secrets, *, has_indicator: bool
) -> int:
    """Record until the session ends, and return the exit code."""
    indicator = (request.display or display() or "") if has_indicator else ""
    with RecordTerminal(home, console, shows_progress=True, indicator=indicator) as terminal:
        return terminal.finish(trio.run(partial(record, home, secrets, request, observer=terminal)), secrets)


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
        logged(run_record, lambda args: None if args.at_login == "status" else args.command_name),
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
        "changes. `--sound` follows the default output, such as a headset that you plug in later. "
        "`--sound mic` stays with the microphone that was the default at the start.",
        "`--at-login` records each of your future desktop logins until the logout, with the indicator and the options "
        "that you give with it. The keys must unlock without a terminal: by --passphrase-file, by the TPM, or because "
        "they have no passphrase.",
        examples=[
            "lucid-node record --duration 10s",
            "lucid-node record --monitor 1 --sound",
            "lucid-node record --window Firefox",
            "lucid-node record --input server.log",
            "lucid-node record --at-login",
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
    add_job_options(parser, RECORD)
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
    parser.add_argument(
        "--at-login",
        nargs="?",
        const="on",
        choices=("on", "off", "status", "start"),
        action=SingleValue,
        help="turn the recording of every desktop login on (the default) or off; `status` exits with 1 if it is off, "
        "and `start` records the current login",
    )
    parser.keep_abbreviations("--chunk-bytes", "--audit", "--input")
    add_portal_options(parser)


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
        logged(run_pause),
        "Nothing is recorded until you run `lucid-node resume`. The pause appears in the recording as a signed gap.",
        examples=["lucid-node pause"],
    )
    parser.add_argument(
        "session", metavar="SESSION", nargs="?", help="the session to pause, if several are being recorded"
    )


def define_resume(parser: CommandParser) -> None:
    """Define `lucid-node resume`."""
    parser.describe(logged(run_resume), examples=["lucid-node resume"])
    parser.add_argument(
        "session", metavar="SESSION", nargs="?", help="the session to resume, if several are being recorded"
    )
