"""Start a real GNOME desktop without a screen, and act as its owner from another terminal."""

import argparse
import json
import shlex
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import cast

import trio
from jeepney import DBusErrorResponse

from node.exits import DONE, UNAVAILABLE, UnavailableError
from node.files.file_lock import file_lock
from tests.desktops.desktop import MONITORS, Desktop, Size
from tests.desktops.real.gnome import GnomeOwner, real_gnome
from tests.desktops.real.root import DEBIAN_12, FOLDER, NoRootError, find_root

PROGRAM = ".venv/bin/python -m tests.desktops"
CONTROL = FOLDER / "control"
ACTION_S = 60


def size(text: str) -> Size:
    width, height = map(int, text.split("x"))
    if not (800 <= width <= 4096 and 600 <= height <= 4096):
        raise argparse.ArgumentTypeError(f"{text} is outside 800x600 to 4096x4096")
    return width, height


def minutes(text: str) -> float:
    if not float(text) > 0:
        raise argparse.ArgumentTypeError(f"{text} is not a positive number")
    return float(text)


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    commands = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")

    def command(name: str, purpose: str) -> argparse.ArgumentParser:
        return commands.add_parser(name, help=purpose, description=purpose)

    start = command("gnome", "start GNOME with a terminal window, and wait (needs root)")
    start.add_argument("--minutes", type=minutes, default=30, help="stop after this time (default: 30)")
    start.add_argument("--monitor", type=size, action="append", metavar="WxH", help="add a monitor (default: 1280x720)")
    start.add_argument("--no-xwayland", action="store_true", help="leave out Xwayland, which the indicator needs")
    command("build", "build the Debian roots that are missing, and print the path of Debian 13's (needs root)")
    command("env", "print the commands that place a shell in the desktop's session")
    command("screenshot", "save the screen as a PNG file").add_argument(
        "file", type=lambda name: str(Path(name).resolve())
    )
    agree = command("agree", "wait for the portal's dialog, and choose Share")
    agree.add_argument("--view-only", action="store_true", help="leave Allow Remote Interaction off")
    agree.add_argument("--window", action="store_true", help="choose the first window in the list")
    command("cancel", "wait for the portal's dialog, and choose Cancel")
    command("press", "press a button of a notification").add_argument("label")
    click = command("click", "click at a position")
    for axis in "xy":
        click.add_argument(axis, type=int)
    command("type", "type a line and press Enter; characters outside the layout are lost").add_argument("text")
    command("copy", "put text on the clipboard").add_argument("text")
    command("paste", "print the text on the clipboard")
    command("layout", "set the keyboard layout, such as de").add_argument("name")
    command("rotate", "rotate the first monitor").add_argument("degrees", type=int, choices=(0, 90, 180, 270))
    command("scale", "scale the first monitor, for example by 1.25").add_argument("factor", type=float)
    command("lock", "lock the screen")
    command("unlock", "unlock the screen")
    command("stop-sharing", "press the stop button in the top bar")
    command("quit", "stop the desktop")
    return parser


def exports(desktop: Desktop) -> str:
    lines = [f"export {name}={shlex.quote(value)}" for name, value in desktop.env.items()]
    return "\n".join(["unset DISPLAY", *lines])


async def act(desktop: Desktop, args: argparse.Namespace) -> str | None:
    """Perform a command, and return its output."""
    owner = cast(GnomeOwner, desktop.owner)
    match args.action:
        case "env":
            return exports(desktop)
        case "screenshot":
            (await owner.screenshot()).save(args.file, "PNG")
        case "agree":
            await owner.agree(interaction=not args.view_only, window=args.window)
        case "cancel" | "lock" | "unlock":
            await getattr(owner, args.action)()
        case "press":
            await owner.press_button(args.label)
        case "click":
            await owner.click(args.x, args.y)
        case "type":
            await owner.type_line(args.text)
        case "copy":
            await owner.copy(args.text.encode())
        case "paste":
            return (await owner.paste() or b"").decode(errors="replace")
        case "layout":
            await owner.set_layout(args.name)
        case "rotate":
            await owner.rotate(quarters=args.degrees // 90)
        case "scale":
            await owner.set_scale(args.factor)
        case "stop-sharing":
            await owner.press_stop()
    return None


async def serve(monitors: list[Size], lifetime_minutes: float, xwayland: bool) -> None:
    answering = trio.CancelScope()

    async def answer(stream: trio.SocketStream) -> None:
        nonlocal answering
        if not (request := b"".join([part async for part in stream])):
            return
        args, output, error = argparse.Namespace(**json.loads(request)), None, None
        scope = trio.CancelScope()
        if args.action in {"agree", "cancel"}:  # two that wait for the same dialog would undo each other's clicks
            answering.cancel()
            answering = scope
        try:
            with trio.fail_after(ACTION_S), scope:
                output = await act(desktop, args)
            if scope.cancelled_caught:
                error = f"{args.action} was replaced by a later answer to the dialog"
        except trio.TooSlowError:
            error = f"{args.action} did not finish within {ACTION_S} s: look at `{PROGRAM} screenshot FILE`"
        except (AssertionError, DBusErrorResponse, OSError) as problem:
            error = f"{args.action} failed: {problem}"
        with suppress(trio.BrokenResourceError):
            await stream.send_all(json.dumps([output, error]).encode())
        if args.action == "quit":
            nursery.cancel_scope.cancel()

    async def stop_on_signal() -> None:
        await anext(signals)
        nursery.cancel_scope.cancel()

    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stop_on_signal)
            async with real_gnome(monitors, application=False, xwayland=xwayland) as desktop:
                owner = desktop.owner
                await owner.open_terminal()
                listener = trio.socket.socket(socket.AF_UNIX)
                await listener.bind(str(desktop.folder / "control"))
                listener.listen()
                CONTROL.unlink(missing_ok=True)
                CONTROL.symlink_to(desktop.folder / "control")  # the checkout's path may be too long for a socket
                print(exports(desktop), flush=True)
                print(
                    f"GNOME runs for {lifetime_minutes:g} minutes, or until Ctrl-C; its logs are in {desktop.folder}\n"
                    f'In another terminal, join its session with: eval "$({PROGRAM} env)"\n'
                    f"To act as its owner, see: {PROGRAM} --help",
                    file=sys.stderr,
                )
                nursery.cancel_scope.relative_deadline = 60 * lifetime_minutes
                await trio.serve_listeners(answer, [trio.SocketListener(listener)])


def connect() -> socket.socket | None:
    """Return a connection to the running desktop, or None if there is none."""
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.connect(str(CONTROL.resolve()))
    except OSError:
        connection.close()
        return None
    return connection


def fail(message: str, code: int = UNAVAILABLE) -> int:
    print(message, file=sys.stderr)
    return code


def main() -> int:
    args = make_parser().parse_args()
    if args.action not in {"build", "gnome"}:
        return forward(args)
    try:
        root = find_root()
        if args.action == "build":
            find_root(DEBIAN_12)
    except NoRootError as error:
        return fail(str(error))
    if args.action == "build":
        print(root)
        return DONE
    FOLDER.mkdir(parents=True, exist_ok=True)
    busy = UnavailableError(f"a desktop is already running or starting: stop it with `{PROGRAM} quit`")
    try:
        with file_lock(CONTROL.with_suffix(".lock"), create=True, busy=busy):  # the socket appears much later
            print("starting GNOME Shell", file=sys.stderr)
            trio.run(serve, args.monitor or MONITORS, args.minutes, not args.no_xwayland)
    except UnavailableError as error:
        return fail(str(error))
    return DONE


def forward(args: argparse.Namespace) -> int:
    """Have the running desktop perform a command."""
    if (connection := connect()) is None:
        return fail(f"no desktop is running: start one with `{PROGRAM} gnome`, and wait until it prints its variables")
    with connection, connection.makefile("rb") as replies:
        connection.sendall(json.dumps(vars(args)).encode())
        connection.shutdown(socket.SHUT_WR)
        reply = replies.read()
    output, error = json.loads(reply) if reply else (None, "the desktop has stopped")
    if output is not None:
        print(output)
    return fail(error, 1) if error else DONE


if __name__ == "__main__":
    sys.exit(main())
