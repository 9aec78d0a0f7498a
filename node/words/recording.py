"""Recording a session, and closing what was interrupted."""

import argparse
from typing import Any, Final

from node.sharing.permissions import RIGHTS
from node.value_parsers import chunk_bytes, duration, file_name, fps, line, screen
from node.words import Add

NAME_CHARACTERS_MAX: Final = 40


class _Once(argparse.Action):
    """An option that limits what is recorded or allowed, so that dropping a value would expose more than was chosen."""

    def __call__(self, _parser: object, namespace: argparse.Namespace, value: Any, _option: object = None) -> None:
        if not value.strip():
            raise argparse.ArgumentError(self, "is empty: give it a value, or leave it out")
        if getattr(namespace, self.dest, None) not in {None, value}:
            raise argparse.ArgumentError(self, "is given twice, but only one value can apply: remove one")
        setattr(namespace, self.dest, value)


def _display_name(text: str) -> str:
    name = line(text)
    if not 0 < len(name) <= NAME_CHARACTERS_MAX or not name.isprintable():
        raise argparse.ArgumentTypeError(f"a name has 1 to {NAME_CHARACTERS_MAX} printable characters on one line")
    return name


def policies(add: Add) -> None:
    """`policy …`."""
    made = add("check", "say what a policy allows guests and what not, and what is wrong in it", "policy:check")
    made.add_argument("file", metavar="FILE", help="the policy")


def recording(add: Add) -> None:
    """`record`, `pause`, `resume`, `recover`."""
    made = add(
        "record", "record a session until it is stopped (Ctrl-C, SIGTERM) or its input ends", "record:run_record"
    )
    what = made.add_mutually_exclusive_group()
    what.add_argument("--display", action=_Once, metavar=":N", help="the X display to record (DISPLAY)")
    what.add_argument(
        "--input", action=_Once, metavar="FILE", help="record these bytes instead of a screen; - is stdin"
    )
    part = made.add_mutually_exclusive_group()
    part.add_argument(
        "--monitor", action=_Once, metavar="NAME", help="one monitor alone: its name, its number from 1, or primary"
    )
    part.add_argument(
        "--window", action=_Once, metavar="TITLE", help="one window alone: its title, a part of it, or its id"
    )
    made.add_argument("--duration", type=duration, metavar="TIME", help="stop after 90, 90s, 5m or 2h")
    made.add_argument("--fps", type=fps, metavar="N", help="frames a second, 1 to 60 (setting record.fps, 15)")
    made.add_argument(
        "--encoder",
        action=_Once,
        metavar="NAME",
        help="one of FFmpeg's H.264 encoders; auto takes the first that works",
    )
    made.add_argument(
        "--audit", action=argparse.BooleanOptionalAction, help="record key classes, focus, clipboard owner"
    )
    made.add_argument(
        "--chunk-bytes", type=chunk_bytes, metavar="LOW:HIGH", help="chunk bounds other than 8000000:16000000"
    )
    _sound(made)
    made.set_defaults(policy=None, live=False)
    for name, does in (("pause", "record nothing until `resume`; a gap says so"), ("resume", "go on after `pause`")):
        made = add(name, does, f"record:run_{name}")
        made.add_argument("session", metavar="SESSION", nargs="?", help="where several are being recorded")
    add(
        "recover",
        "close sessions whose recorder died, with everything that was safe in their journals",
        "recover:run_recover",
    )


def sharing(add: Add) -> None:
    """`share`, `connect`, `again`."""
    made = add(
        "share",
        "record this desktop and let guests see it; they do what you allow, as long as you allow it",
        "share:share",
    )
    what = made.add_mutually_exclusive_group()
    what.add_argument("--display", action=_Once, metavar=":N", help="the X display to share (DISPLAY)")
    what.add_argument(
        "--fresh",
        nargs="?",
        const=(),
        type=screen,
        metavar="WIDTHxHEIGHT",
        help="instead of yours a desktop of its own, which ends with the session (1280x720)",
    )
    made.add_argument("--rdp", action="store_true", help="a fresh desktop to which RDP clients may come, too")
    made.add_argument(
        "--monitor", action=_Once, metavar="NAME", help="one monitor alone: its name, its number from 1, or primary"
    )
    made.add_argument(
        "--allow",
        action="append",
        choices=RIGHTS,
        help="from the beginning; else at the terminal",
    )
    made.add_argument(
        "--policy", action=_Once, metavar="FILE", help="what can be allowed at all; `policy check` tells what it says"
    )
    made.add_argument("--for", dest="guests", metavar="NODE", action="append", help="who may come; can be repeated")
    made.add_argument("--visit-lasts", type=duration, metavar="TIME", help="how long a guest may stay")
    made.add_argument(
        "--files",
        type=file_name,
        metavar="DIR",
        help="where guests' files come, and what they may fetch lies (a folder for this session among your downloads)",
    )
    made.add_argument(
        "--invitation-lasts", type=duration, default=3600, metavar="TIME", help="how long it lets one in (1h)"
    )
    made.add_argument("--duration", type=duration, metavar="TIME", help="stop after 90, 90s, 5m or 2h")
    made.add_argument("--fps", type=fps, metavar="N", help="frames a second, 1 to 60 (setting record.fps, 25)")
    made.add_argument(
        "--alone", action="store_true", help="end all other sessions that this home shares, not only of this display"
    )
    _sound(made)
    made.set_defaults(input=None, window=None, encoder=None, audit=True, chunk_bytes=None, live=True)
    made = add("connect", "see the desktop of somebody who invites you, in this machine's browser", "connect:connect")
    made.add_argument(
        "invitation", metavar="INVITATION", nargs="?", help="the text that `share` shows, or a file with it"
    )
    made.add_argument(
        "--again",
        nargs="?",
        const="",
        metavar="HOST",
        help="instead: by an agreement and its phrase, by its number or the host's first digits where there are several",
    )
    made.add_argument("--rdp", action="store_true", help="not in a browser: open a port here for your own RDP client")
    made.add_argument(
        "--name",
        type=_display_name,
        metavar="NAME",
        help="show this name to the owner, as unverified text (default: none)",
    )
    made.add_argument("--no-browser", dest="browser", action="store_false", help="only say where the page is")
    made = add("again", "list the agreements by which guests come to a desktop once more, or end one", "again:again")
    made.add_argument("--end", metavar="NUMBER", help="end this one, by its number or the other's first digits")


def _sound(made: argparse.ArgumentParser) -> None:
    made.add_argument(
        "--sound",
        nargs="?",
        const="desktop",
        choices=("desktop", "mic", "off"),
        help="record what the desktop plays, or its microphone",
    )
