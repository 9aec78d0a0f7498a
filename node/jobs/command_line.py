"""Translates the arguments of `start_job` into a command line, and says why a node cannot record."""

from typing import Final

from node.config import display, is_wayland, notify_socket
from node.exits import UnavailableError, UsageError
from node.jobs.calls import StartJobArguments
from node.sharing.invitation import read
from node.sharing.link import is_link, read_link
from node.value_parsers import line

RECORD: Final = "record"
SHARE: Final = "share"
CONNECT: Final = "connect"


def is_headless_service() -> bool:
    """Return whether this process is a systemd service without a display. Its sandbox allows no fresh desktop."""
    return display() is None and notify_socket() is not None


def command_line(args: StartJobArguments) -> list[str]:
    """Return the command and its arguments. Raises UsageError, or UnavailableError if there is no display."""
    command = args["command"]
    if command == CONNECT:
        # The text is parsed here, because `connect` would also take it for the name of a file.
        text = args.get("invitation", "").strip().removeprefix("lucid-node connect ")
        invitation = read_link(text) if is_link(text) else read(text)
        return [CONNECT, "--no-browser", *_option("name", args.get("name", "")), invitation.text()]
    if command not in {RECORD, SHARE}:
        raise UsageError(f"the argument command must be one of {RECORD}, {SHARE}, {CONNECT}")
    is_fresh = args.get("area") == "fresh"
    # A fresh desktop shows nothing of the owner's screen, and may be shared by a node that has none.
    words = [command, *([] if is_fresh else ["--indicator"]), *_area(args)]
    words += _option("sound", args.get("sound", "")) + _option("duration", args.get("duration", ""))
    words += ["--audit-programs"] if args.get("audit_programs") else []
    if command == RECORD:
        return words
    if args.get("audit_files") and not is_fresh:
        raise UsageError("opened files can be recorded only on a fresh desktop: choose one, or turn that option off")
    words += ["--audit-files"] if args.get("audit_files") else []
    words += ["--link"] if args.get("link") else []
    words += ["--allow=keyboard", "--allow=mouse"] if args.get("control") else []
    return words + _option("policy", args.get("policy", ""))


def _area(args: StartJobArguments) -> list[str]:
    """Return the option that selects what is captured."""
    area = args.get("area", "screen")
    name = line(args.get("area_name", ""))
    if is_headless_service():
        raise UnavailableError(
            "this node runs as a system service, which cannot see any desktop: "
            "run `lucid-node record` or `lucid-node share` in a terminal on your desktop"
        )
    if area != "fresh" and display() is None:
        raise UnavailableError("this node was started without a display: stop it, and start it from your desktop")
    match area:
        case "screen" | "fresh" if name:  # ignoring the name would capture more than was meant
            raise UsageError("a name is given, but not what it names: choose a monitor or a window, or remove the name")
        case "screen":
            return []
        case "fresh" if args["command"] == SHARE:
            return ["--fresh"]
        case "monitor" if not name:
            raise UsageError("no monitor is named: enter its name, its number starting at 1, or `primary`")
        case "monitor":
            return _option("monitor", name)
        case "window" if not name and not is_wayland():
            raise UsageError("no window is named: enter a part of its title")
        case "window":
            return _option("window", name) or ["--window"]
        case _:
            raise UsageError("the argument area must be screen, monitor or window, or for sharing also fresh")


def _option(name: str, text: str) -> list[str]:
    """Return an option and its value as one word, so that the value cannot pass for another option."""
    if "\0" in text:
        raise UsageError(f"the {name} contains a null character: type it again")
    return [f"--{name}={text}"] if text.strip() else []
