"""The checks of a desktop that can be captured only through the desktop portal. They never show its dialog."""

import socket
from collections.abc import Iterator

import trio

from node.alerts.findings import Finding
from node.home.data_directory import Home, pipewire_socket, session_bus
from node.sessions.recording.portal_access import token_file
from pipeline.session import cause
from pipeline.sources.portal.bus import PortalError, open_bus
from pipeline.sources.portal.consent import is_forgotten, load_token
from pipeline.sources.portal.dialog import Abilities, NoBackEndError, NoPortalError, find_abilities
from pipeline.sources.portal.libpipewire import NoPipeWireError, load_library


def check_portal(home: Home) -> Iterator[Finding]:
    """Check PipeWire, the portal and its back end, and then whether the owner's consent is remembered."""
    problems = list(_check_pipewire())
    abilities = None
    is_remembered = False
    try:
        abilities, is_remembered = trio.run(_ask_desktop, home)
    except* PortalError as errors:
        error = cause(errors)
        codes: dict[type, str] = {NoPortalError: "portal.missing", NoBackEndError: "portal.backend"}
        problems.append(Finding(codes.get(type(error), "portal.bus"), str(error)))
    yield from problems
    if abilities is None or problems:
        return
    if not abilities.remote_desktop:
        yield Finding(
            "portal.input",
            "this desktop's portal offers no remote control, so guests can only watch: use `lucid-node share --fresh` "
            "to give them a desktop of their own",
        )
    if not is_remembered:
        yield Finding(
            "portal.consent",
            "the desktop has no remembered permission for Lucid to capture the screen, so it will ask: run "
            "`lucid-node record --duration 1s` at the desktop, and choose Share in its dialog",
        )


def command_without_consent(home: Home) -> str:
    """Return "record" or "share" if only the other has a stored consent, or else an empty string."""
    records, shares = (bool(load_token(token_file(home, is_shared=is_shared))) for is_shared in (False, True))
    return "" if records == shares else "share" if records else "record"


def _check_pipewire() -> Iterator[Finding]:
    try:
        load_library()
    except NoPipeWireError as error:
        yield Finding("pipewire.missing", str(error))
    path = pipewire_socket()
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.setblocking(False)
            connection.connect(path)
    except OSError as error:
        yield Finding(
            "pipewire.stopped",
            f"PipeWire does not answer at {path} ({error.strerror}): install the packages pipewire and wireplumber, "
            "then run `systemctl --user restart pipewire wireplumber xdg-desktop-portal`",
        )


async def _ask_desktop(home: Home) -> tuple[Abilities, bool]:
    """Return what the portal can do, and whether it remembers a consent."""
    tokens = [load_token(token_file(home, is_shared=is_shared)) for is_shared in (False, True)]
    async with open_bus(session_bus()) as bus:
        abilities = await find_abilities(bus)
        remembered = [token for token in tokens if token and not await is_forgotten(bus, token)]
        return abilities, bool(remembered)
