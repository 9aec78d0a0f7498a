"""Starts the virtual desktop of `share`, and reports what its programs can reach."""

import os
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from node.exits import UnavailableError
from node.home.data_directory import Home, downloads
from node.sharing.host.observer import ShareObserver
from node.sharing.host.rdp_host import rdp_server
from node.sharing.host.request import ShareRequest
from node.sharing.host.session import SharedDisplay
from node.virtual_desktops.application.command import application_name, application_session
from node.virtual_desktops.application.runs import run_here
from node.virtual_desktops.application.supervision import SoleApplication
from node.virtual_desktops.desktop import fresh_desktop, prepare_session
from node.virtual_desktops.resizing import FRESH_SIZE, resizable_display
from node.virtual_desktops.sandbox.contents import ISOLATED, WITH_OWNERS_FILES, DesktopNetwork
from node.virtual_desktops.sandbox.enclosure import Enclosure, NoNetworkError, NoSandboxError, open_enclosure
from node.virtual_desktops.sandbox.guest_folders import check_transfers, guest_folders
from node.virtual_desktops.sandbox.mounts import SandboxPlan, private_paths
from node.virtual_desktops.sandbox.network import describe_network
from node.virtual_desktops.x_server import virtual_display, virtual_speaker
from pipeline.sources.activity.audit_trace import DesktopTrace

NO_SANDBOX: Final = (
    "This desktop has no sandbox: a guest with the keyboard can read this node's files, run your `lucid-node shares` "
    "commands and start programs that outlive the session."
)
_SEPARATE: Final = "Guests get a separate virtual desktop."
_AS_OWNER: Final = "Programs on it run as you and can access your files."


async def start_desktop(
    home: Home, request: ShareRequest, observer: ShareObserver, stack: AsyncExitStack, passphrase_file: str | None
) -> SharedDisplay:
    """Start a virtual desktop that lasts until `stack` closes. Raises CommandError or NoDisplayError."""
    enclosure = await _enclose(request, private_paths(home.path, passphrase_file), observer, stack)
    rdp = resizer = application = None
    if request.rdp:
        rdp = await stack.enter_async_context(rdp_server(enclosure))
        name = rdp.display
    elif isinstance(request.fresh, tuple) or request.has_fixed_size:
        size = request.fresh if isinstance(request.fresh, tuple) else FRESH_SIZE
        name = await stack.enter_async_context(virtual_display(*size, enclosure=enclosure))
    else:
        resizer = await stack.enter_async_context(resizable_display(*FRESH_SIZE, observer.warn, enclosure))
        name = resizer.display
    if (request.sound or home.config().sound) == "desktop":
        await stack.enter_async_context(virtual_speaker(enclosure))
    is_marked = not request.no_sandbox
    is_traced = (request.audit_programs or request.audit_files) and is_marked
    trace = DesktopTrace(files=request.audit_files) if is_traced else None
    if request.app:
        session = application_session(request.app, is_marked=is_marked)
        run, trace = await prepare_session(session, name, enclosure, observer.warn, trace=trace)
        application = SoleApplication(application_name(request.app), name, partial(run_here, run), request.layout or "")
    else:
        maximised = resizer is not None
        desktop = fresh_desktop(name, enclosure, observer.warn, maximised=maximised, trace=trace, is_marked=is_marked)
        trace = await stack.enter_async_context(desktop)
    observer.say(_describe(enclosure))
    transfers = enclosure.plan.transfers if enclosure and request.is_isolated else None
    network = enclosure.plan.network if enclosure else DesktopNetwork.HOST
    return SharedDisplay(name, rdp, resizer, trace, application, transfers, network)


async def _enclose(
    request: ShareRequest, secrets: list[Path], observer: ShareObserver, stack: AsyncExitStack
) -> Enclosure | None:
    """Return the desktop's enclosure. Only one with the owner's files and no chosen network may do with less."""
    if request.no_sandbox:
        observer.warn(NO_SANDBOX)
        return None
    plan = _plan(request, secrets, observer, stack)
    try:
        try:
            return await stack.enter_async_context(open_enclosure(plan, observer.warn))
        except NoNetworkError as error:
            if request.is_isolated or request.network:
                raise
            observer.warn(f"This desktop has no network: {error}")
        offline = replace(plan, network=DesktopNetwork.NONE)
        return await stack.enter_async_context(open_enclosure(offline, observer.warn))
    except NoSandboxError as error:
        if request.is_isolated or request.network:
            raise UnavailableError(
                f"the desktop's sandbox cannot be built, so nothing is shared: {error}. "
                "With --no-sandbox, guests get your files, your keys and your programs instead"
            ) from error
        observer.warn(
            "This desktop has no sandbox. Its programs can access your files and this node's, your display and your "
            f"running programs: {error}"
        )
        return None


def _plan(request: ShareRequest, secrets: list[Path], observer: ShareObserver, stack: AsyncExitStack) -> SandboxPlan:
    named, network = Path(request.files) if request.files else None, DesktopNetwork(request.network or "host")
    if request.is_isolated:
        check_transfers(named, secrets)
        folders = stack.enter_context(guest_folders(named, observer.say))
        return SandboxPlan(ISOLATED, secrets, network, folders.home, folders.transfers)
    if named:
        with suppress(OSError):  # the owner learns of it when a transfer is allowed
            os.makedirs(named, exist_ok=True)
    return SandboxPlan(WITH_OWNERS_FILES, secrets, network, transfers=named or downloads())


def _describe(enclosure: Enclosure | None) -> str:
    if enclosure is None:
        return f"{_SEPARATE} {_AS_OWNER}"
    plan, network = enclosure.plan, f"They get {describe_network(enclosure.plan.network)}."
    if plan.contents.has_owners_files:
        return f"{_SEPARATE} {_AS_OWNER} Unlike --isolated, that is no barrier against a hostile guest. {network}"
    return (
        f"{_SEPARATE} In its sandbox, ~/Transfers is {plan.transfers}. "
        f"Its programs can access no other file of yours. {network}"
    )
