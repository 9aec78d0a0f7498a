"""Translates the arguments of `start_job` into an action's request, and says why a node cannot record."""

from argparse import ArgumentTypeError
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from node.exits import ErrorId, UnavailableError, UsageError
from node.home.data_directory import display, is_wayland, notify_socket
from node.jobs.options import CONNECT, RECORD, SHARE, JobOption, options_of
from node.sessions.recording.request import PICK_WINDOW, RecordRequest
from node.sharing.guest.request import ConnectRequest, read_target
from node.sharing.host.request import ShareRequest
from node.sharing.invitation import Invitation
from node.sharing.links.link import DeviceLink, Link
from node.text.ordinary_text import validate_text
from node.text.value_parsers import line
from pipeline.proofs.rights import Right

VIRTUAL_AREAS: Final = ("isolated", "fresh")


@dataclass(frozen=True, slots=True)
class ShareJob:
    """A desktop to share. The job's process reads the policy, so that its warnings reach the web UI."""

    request: ShareRequest
    policy_file: str | None


@dataclass(frozen=True, slots=True)
class ConnectJob:
    """A desktop to visit."""

    target: Link | DeviceLink | Invitation
    request: ConnectRequest


def is_headless_service() -> bool:
    """Return whether this process is a systemd service without a display. Its sandbox allows no fresh desktop."""
    return display() is None and notify_socket() is not None


def job_request(args: Mapping[str, object]) -> RecordRequest | ShareJob | ConnectJob:
    """Return what a job is to do. Raises UsageError, or UnavailableError if there is no display."""
    command = str(args["command"])
    if command not in {RECORD, SHARE, CONNECT}:
        raise UsageError(f"the argument command must be one of {RECORD}, {SHARE}, {CONNECT}")
    # The fields have different types, which each option's parser produces.
    values: dict[str, Any] = {option.name: _value(option, args.get(option.name)) for option in options_of(command)}
    try:
        from node.store.index import TEXT_MAX  # the web process need not load the CRDT library

        validate_text(str(args.get("label", "")), most=TEXT_MAX)
    except ValueError as error:
        raise UsageError(str(error)) from error
    if command == CONNECT:
        text = str(args.get("invitation", ""))
        return ConnectJob(read_target(text), ConnectRequest(**values))
    area = str(args.get("area", "screen"))
    values |= _area(command, area, line(_without_null(area, str(args.get("area_name", "")))))
    if command == RECORD:
        return RecordRequest(**values)
    values["copy_link"] = bool(args.get("copy_link"))
    is_fresh = area in VIRTUAL_AREAS
    if values["audit_files"] and not is_fresh:
        raise UsageError(
            "opened files can be recorded only on a fresh desktop: choose one, or turn that option off",
            ErrorId.FRESH_DESKTOP_REQUIRED,
        )
    values["isolated"] = area == "isolated"
    policy_file = values.pop("policy")
    values["admit"] = args.get("admit", "auto")
    allow = (Right.KEYBOARD, Right.MOUSE) if args.get("control") else ()
    # A fresh desktop shows nothing of the owner's screen, and may be shared by a node that has none.
    return ShareJob(ShareRequest(fresh=is_fresh, indicator=not is_fresh, allow=allow, **values), policy_file)


def _value(option: JobOption, given: object) -> object:
    """Convert an argument as the command's parser converts the option. An empty text is no value."""
    if option.parse is None:
        return bool(given)
    text = _without_null(option.name, str(given or ""))
    if not text.strip():
        return None
    if option.choices is not None and text not in option.choices:
        raise UsageError(f"the {option.name} must be one of {', '.join(option.choices)}")
    try:
        return option.parse(text)
    except ArgumentTypeError as error:
        raise UsageError(f"the {option.name} is invalid: {error}") from error


def _area(command: str, area: str, name: str) -> dict[str, str]:
    """Return the request's field that selects a monitor or a window, if any."""
    if is_headless_service():
        raise UnavailableError(
            "this node runs as a system service, which cannot see any desktop: "
            "run `lucid-node record` or `lucid-node share` in a terminal on your desktop"
        )
    if area not in VIRTUAL_AREAS and display() is None:
        raise UnavailableError("this node was started without a display: stop it, and start it from your desktop")
    match area:
        case "screen" | "fresh" | "isolated" if name:  # ignoring the name would capture more than was meant
            raise UsageError(
                "a name is given, but not what it names: choose a monitor or a window, or remove the name",
                ErrorId.AREA_MISSING,
            )
        case "screen":
            return {}
        case "fresh" | "isolated" if command == SHARE:
            return {}
        case "monitor" if not name:
            raise UsageError(
                "no monitor is named: enter its name, its number starting at 1, or `primary`",
                ErrorId.MONITOR_NAME_MISSING,
            )
        case "monitor":
            return {"monitor": name}
        case "window" if not name and not is_wayland():
            raise UsageError("no window is named: enter a part of its title", ErrorId.WINDOW_NAME_MISSING)
        case "window":
            return {"window": name or PICK_WINDOW}
        case _:
            raise UsageError(
                "the argument area must be screen, monitor or window, or for sharing also fresh or isolated"
            )


def _without_null(name: str, text: str) -> str:
    """Reject a null character, which no file name or title contains, and which stands for PICK_WINDOW."""
    if "\0" in text:
        raise UsageError(f"the {name} contains a null character: type it again")
    return text
