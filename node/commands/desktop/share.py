"""The `share` command: record a desktop and stream it to guests. The owner grants permissions at the terminal."""

import argparse
from collections.abc import Callable
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Any

import trio

from node.commands.backups.reminders import mention_overdue_backup
from node.commands.desktop.job_options import add_job_options
from node.commands.desktop.policy import policy_from_options
from node.commands.desktop.record import add_portal_options
from node.commands.desktop.share_terminal import ShareTerminal
from node.commands.desktop.timestamps import ask_once
from node.commands.getting_started.init import BACK_UP_KEYS, open_or_create
from node.commands.options import CommandParser, SingleValue, logged
from node.home.data_directory import Home
from node.jobs.options import SHARE
from node.runtime.detaching import detach
from node.sharing.host.request import ADMISSIONS, INVITATION_S, ShareRequest
from node.sharing.host.share import share
from node.text import value_parsers
from node.text.console import Console
from node.wallet.vault import Secrets
from pipeline.proofs.rights import RIGHT_NAMES, Right


def run_share(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Record and share a desktop until the session ends."""
    is_attended = console.is_interactive and not (args.allow or console.as_json or args.detach)
    options: dict[str, Any] = {field.name: getattr(args, field.name) for field in fields(ShareRequest)} | {
        "policy": policy_from_options(args, console),
        "allow": tuple(map(Right, args.allow or ())),
        "admit": args.admit or ("ask" if is_attended else "auto"),
        # Without a terminal, nothing else shows that the owner's screen is being recorded.
        "indicator": args.indicator or (args.detach and not (args.fresh or args.rdp or args.app or args.isolated)),
        "files": Path(args.files) if args.files else None,
    }
    request = ShareRequest(**options).resolve(home)
    secrets, is_new = open_or_create(home, args.passphrase_file, console)
    mention_overdue_backup(home, console)
    if is_new and args.detach:
        console.warn(BACK_UP_KEYS)
    try:
        if request.link:
            ask_once(home, console)
        release = detach(console, home.log) if args.detach else None
        return run_share_request(
            request, home, console, secrets, actor=args.actor, release=release, passphrase_file=args.passphrase_file
        )
    finally:
        if is_new and not args.detach:
            console.warn(BACK_UP_KEYS)


def run_share_request(
    request: ShareRequest,
    home: Home,
    console: Console,
    secrets: Secrets,
    *,
    actor: str,
    release: Callable[[], None] | None = None,
    passphrase_file: str | None = None,
) -> int:
    """Share until the session ends, and return the exit code. The owner's commands are logged under `actor`."""
    terminal = ShareTerminal(home, console, actor, release, awaits_guest=request.awaits_guest)
    on_invitation = partial(terminal.print_invitation, lasts_s=request.invitation_lasts)
    with terminal:
        sharing = partial(share, on_invitation=on_invitation, observer=terminal, passphrase_file=passphrase_file)
        result = trio.run(sharing, home, secrets, request)
        return terminal.finish(result.recording, secrets)


def define_share(parser: CommandParser) -> None:
    """Define `lucid-node share`."""
    parser.describe(
        logged(run_share),
        "With --link, or if you have joined no network, prints a link that your guest opens in Tor Browser. That "
        "needs no running node, and creates the data directory if there is none. Otherwise prints an invitation, "
        "which a member of your network passes to `lucid-node connect`; both nodes must be running.",
        "At a terminal you admit each guest and choose what they may do, and you can withdraw that at any time. "
        "Type `help` while sharing to list the commands. `lucid-node shares` does the same from any terminal.",
        "The desktops of --isolated and --app have none of your files, except for the directory of --files. The "
        "programs of --fresh and --rdp can read and change your files, which is no barrier against a hostile guest. "
        "All run in a sandbox without your running programs and Lucid's data, in which `sudo` and `su` do not work.",
        examples=[
            "lucid-node share --link --record-from admission",
            "lucid-node share --record-from admission",
            "lucid-node share --window Firefox",
            "lucid-node share --isolated --network internet",
            "lucid-node share --fresh 1920x1080 --duration 1h",
            "lucid-node share --link --fresh --detach --allow keyboard --allow mouse",
            "lucid-node share --policy office.policy --visit-lasts 30m",
        ],
    )
    source = parser.add_mutually_exclusive_group()
    source.add_argument(
        "--display",
        metavar=":N",
        action=SingleValue,
        help="the X or Wayland display to share (default: $DISPLAY, else $WAYLAND_DISPLAY)",
    )
    source.add_argument(
        "--fresh",
        metavar="WIDTHxHEIGHT",
        nargs="?",
        const=True,
        default=False,
        type=value_parsers.screen,
        help="share a new virtual desktop that ends with the session, instead of your own; it has your files unless "
        "you add --isolated (default size: that of the guest's window)",
    )
    parser.add_argument("--isolated", action="store_true", help="share a new virtual desktop without your files")
    parser.add_argument(
        "--app", metavar="COMMAND", help="share a new virtual desktop with this application and nothing else"
    )
    parser.add_argument(
        "--layout", metavar="NAME", help="give that desktop a fixed keyboard layout, such as de, as an RDP client needs"
    )
    parser.add_argument("--rdp", action="store_true", help="share a new virtual desktop that also accepts RDP clients")
    parser.add_argument(
        "--no-sandbox",
        action="store_true",
        help="run the new desktop without its sandbox and with your files, also for --app, to administer this machine; "
        "a guest with the keyboard can then also run your `lucid-node` commands",
    )
    parser.add_argument(
        "--detach", action="store_true", help="print the link, then keep sharing in the background, without a terminal"
    )
    add_job_options(parser, SHARE)
    parser.add_argument(
        "--allow",
        action="append",
        choices=RIGHT_NAMES,
        help="grant this permission from the start; can be repeated (default: grant permissions at the terminal)",
    )
    parser.add_argument(
        "--admit",
        choices=ADMISSIONS,
        help="ask: each guest waits until you admit them; auto: anyone with the link gets in "
        "(default: ask at a terminal, unless you give --allow, --json or --detach)",
    )
    parser.add_argument(
        "--for",
        metavar="NODE",
        dest="guests",
        action="append",
        help="admit only the guest with this node ID; can be repeated",
    )
    parser.add_argument(
        "--visit-lasts", metavar="TIME", type=value_parsers.duration, help="how long a guest may stay connected"
    )
    parser.add_argument(
        "--files",
        metavar="DIR",
        type=value_parsers.file_name,
        help=(
            "the directory for guests' uploads and downloads (default: "
            "a directory for this session in your downloads directory)"
        ),
    )
    parser.add_argument(
        "--invitation-lasts",
        metavar="TIME",
        type=value_parsers.duration,
        default=INVITATION_S,
        help="how long a link or an invitation is valid (default: 1h)",
    )
    parser.add_argument(
        "--fps",
        metavar="N",
        type=value_parsers.fps,
        help="frames per second, 1 to 60 (default: record.fps if config.toml sets it, else 25)",
    )
    parser.add_argument(
        "--alone",
        action="store_true",
        help="end all other sessions that this node shares (default: only those of the same display)",
    )
    parser.add_argument(
        "--indicator", action="store_true", help="show the on-screen indicator even while no guest is connected"
    )
    parser.keep_abbreviations("--invitation-lasts", "--link", "--rdp")
    parser.keep_abbreviations("--indicator", "--no-sandbox")
    add_portal_options(parser)
    parser.set_defaults(copy_link=False)  # a terminal shows the link
