"""The `share` action: starts a virtual desktop if one is wanted, and records while the host serves guests."""

from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from inspect import iscoroutinefunction
from pathlib import Path

import trio

from consensus.ids import NodeId
from node.control.client import answers
from node.exits import UsageError
from node.home.data_directory import Home
from node.sessions.recording.failures import explained_failures
from node.sessions.recording.record import Hosting, record
from node.sessions.recording.recorder import Recorder
from node.sessions.recording.request import RecordRequest
from node.sharing.host.device_visit import DeviceVisit
from node.sharing.host.new_desktop import start_desktop
from node.sharing.host.observer import IssuedInvitation, ShareObserver, ShareResult
from node.sharing.host.request import ShareRequest
from node.sharing.host.session import HostContext, SharedDisplay, SharingHost
from node.sharing.input.devices import open_devices
from node.text.request_fields import check_type
from node.transport.command_tor import open_command_tor
from node.virtual_desktops.application.layout import set_layout
from node.virtual_desktops.resizing import running_resizer
from node.wallet.passphrases import require_own_keys
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Opening


async def share(
    home: Home,
    secrets: Secrets,
    request: ShareRequest,
    *,
    on_invitation: Callable[[IssuedInvitation], object] = lambda _invitation: None,
    observer: ShareObserver | None = None,
    stop: trio.Event | None = None,
    device: DeviceVisit | None = None,
    passphrase_file: str | None = None,
) -> ShareResult:
    """Record and share a desktop until its duration is over or `stop` is set. Raises CommandError or OSError.

    `on_invitation` receives the first link or invitation, and each that the owner creates later. With `device`,
    that device is the only guest, and no link is published. A virtual desktop cannot read `passphrase_file`.
    """
    if iscoroutinefunction(on_invitation):
        raise UsageError("on_invitation is called without await: pass an ordinary function")
    check_type("home", home, Home)
    check_type("secrets", secrets, Secrets)
    check_type("request", request, ShareRequest)
    request = await trio.to_thread.run_sync(request.resolve, home)
    home.check()
    require_own_keys(home, secrets)
    observer = observer or ShareObserver()
    with explained_failures():
        async with AsyncExitStack() as stack:
            tor = await stack.enter_async_context(open_command_tor(home, home.config()))
            publishes = request.link and device is None
            if publishes and not (home.network.exists() and await trio.to_thread.run_sync(answers, home.path)):
                await tor.start()  # it connects while the desktop and the recording start
            display = (
                SharedDisplay(request.display)
                if request.display
                else await start_desktop(home, request, observer, stack, passphrase_file)
            )
            if device and device.is_virtual and not request.has_fixed_size:
                resizer = await stack.enter_async_context(running_resizer(display.name, observer.warn))
                display = SharedDisplay(display.name, resizer=resizer)
            if device:
                display = replace(display, application=device.application)
            if layout := display.application.layout if display.application else "":
                await set_layout(display.name, layout)
            context = HostContext(home, secrets.identity, request, display, tor, observer, on_invitation, device)

            async def host(recorder: Recorder, opening: Opening, folder: Path) -> None:
                async with open_devices(
                    display.name,
                    recorder.monitor,
                    is_window=bool(request.window),
                    portal=recorder.portal,
                    count=recorder.count_input,
                    layout=layout,
                ) as devices:
                    sources, rdp = recorder.guest_sources, display.rdp
                    sources.client, sources.guests = devices.injector.x_client, devices.injector.guests
                    sources.device_user = lambda: "" if rdp is None else rdp.guest.hex()
                    await SharingHost(context, recorder, opening, folder, devices).run()

            # Tor Browser has no WebCodecs, and its WebAssembly decoder takes only the baseline profile.
            hosting = Hosting(
                host,
                tor,
                request.policy,
                baseline=request.link,
                audit_files=request.audit_files,
                trace=display.trace,
                ignores_quota=device is not None and device.is_rescue,
                account=device.account if device else "",
                awaits_guest=request.awaits_guest,
            )
            recording = _recording_of(request, display.name)
            result = await record(home, secrets, recording, observer=observer, stop=stop, hosting=hosting)
    guests = (NodeId(guest.key) for guest in result.manifest.participants)
    return ShareResult(result, tuple(dict.fromkeys(guests)))


def _recording_of(request: ShareRequest, display: str) -> RecordRequest:
    return RecordRequest(
        display=display,
        monitor=request.monitor,
        window=request.window,
        duration=request.duration,
        fps=request.fps,
        audit_programs=request.audit_programs,
        sound=request.sound,
        choose_again=request.choose_again,
    )
