"""The fake portal's requests, sessions, consent and streams: ScreenCast, Registry, Inhibit and half of RemoteDesktop.

Source: xdg-desktop-portal 1.20 (src/screen-cast.c, remote-desktop.c, xdp-session-persistence.c), and GNOME 48 as
tests/desktops/test_contract.py observes it.
"""

import base64
import re
import socket
import uuid
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import trio
from jeepney import message_bus
from PIL import Image

from tests.desktops.bus import PORTAL, PORTAL_PATH
from tests.desktops.desktop import WINDOW_COLOUR, WINDOW_SIZE
from tests.desktops.fake.producer import Producer
from tests.desktops.fake.session import ALL_DEVICES, MONITOR, WINDOW, Cast, Consent, Session
from tests.desktops.fake.shell import Monitor, Shell
from tests.desktops.service import ACCESS_DENIED, FAILED, UNKNOWN_METHOD, Call, CallError, Service, Variants
from tests.desktops.versions import Version

PORTAL_FAILED = "org.freedesktop.portal.Error.Failed"
INVALID_ARGUMENT = "org.freedesktop.portal.Error.InvalidArgument"
SUCCESS, CANCELLED, OTHER = 0, 1, 2
PERSISTENT = 2
Response = tuple[int, Variants]


@dataclass
class Dialog:
    session: Session
    answered: trio.Event = field(default_factory=trio.Event)
    consent: Consent | None = None
    remember: bool = False


def options_of(given: Variants, **types: str) -> dict[str, Any]:
    """Return the known options. The portal ignores others, and refuses a wrong type."""
    for name, (signature, _) in given.items():
        if types.get(name, signature) != signature:
            raise CallError(INVALID_ARGUMENT, f"Expected type '{types[name]}' for option '{name}', got '{signature}'")
    return {name: value for name, (_, value) in given.items() if name in types}


class Portal:
    def __init__(
        self, service: Service, backend: Service, shell: Shell, lacking: Collection[str], version: Version
    ) -> None:
        self.version = version
        self.service, self.shell, self._backend, self._lacking = service, shell, backend, lacking
        self.sessions = dict[str, Session]()
        self.dialogs, self.dialogs_shown = list[Dialog](), 0
        self.tokens = dict[tuple[str, bool, str], Consent]()
        """By the application (or the connection, for a transient token), the kind of session, and the token."""
        self.inhibitors = dict[str, int]()
        self.on_end = list[Callable[[Session], None]]()
        self.has_crashed = self._is_backend_down = False
        self._app_ids = dict[str, str]()
        self._requests = dict[str, tuple[str, trio.CancelScope]]()
        shell.on.monitors.append(self._follow_monitors_as_plasma if version.is_plasma else self._freeze_moved_streams)
        shell.on.picture.append(partial(self._tell_producers, Producer.repaint))
        shell.on.pointer.append(partial(self._tell_producers, Producer.pointer_moved))
        service.offer(f"{PORTAL}Session.Close", "", "", self._close_session)
        service.offer(f"{PORTAL}Request.Close", "", "", self._close_request)
        if "Registry" not in lacking:
            service.offer("org.freedesktop.host.portal.Registry.Register", "sa{sv}", "", self._register)
            service.properties["org.freedesktop.host.portal.Registry"] = {"version": ("u", 1)}
        self.describe("Inhibit", version=3)
        self.offer("Inhibit.Inhibit", "sua{sv}", "o", self._inhibit)
        self.describe("ScreenCast", version=version.screen_cast, AvailableSourceTypes=7, AvailableCursorModes=7)
        self.describe("RemoteDesktop", version=1 if "tokens" in lacking else 2, AvailableDeviceTypes=ALL_DEVICES)
        for name, is_remote_desktop in (("ScreenCast", False), ("RemoteDesktop", True)):
            self.offer(f"{name}.CreateSession", "a{sv}", "o", partial(self._create, is_remote_desktop))
            self.offer(f"{name}.Start", "osa{sv}", "o", partial(self._start, is_remote_desktop))
        self.offer("ScreenCast.SelectSources", "oa{sv}", "o", self._select_sources)
        self.offer("ScreenCast.OpenPipeWireRemote", "oa{sv}", "h", self._open_remote)
        self.offer("RemoteDesktop.SelectDevices", "oa{sv}", "o", self._select_devices)

    def describe(self, interface: str, **properties: int) -> None:
        if interface not in self._lacking:
            self.service.properties[PORTAL + interface] = {name: ("u", value) for name, value in properties.items()}

    def offer(self, member: str, takes: str, gives: str, method: Callable[..., Any], *, waits: bool = False) -> None:
        if member.partition(".")[0] not in self._lacking:
            self.service.offer(PORTAL + member, takes, gives, method, waits=waits)

    def session_of(self, call: Call, handle: str) -> Session:
        session = self.sessions.get(handle)
        if session is None or session.sender != call.sender:
            raise CallError(ACCESS_DENIED, "Invalid session")
        return session

    def relay(self, session: Session, path: str, member: str, signature: str, *body: object) -> None:
        """Emit a signal twice: the back end broadcasts it under its own interface, and the portal passes it on."""
        self._backend.emit(path, f"org.freedesktop.impl.portal.{member}", signature, *body)
        self.service.emit(path, PORTAL + member, signature, *body, to=session.sender)

    def close(self, session: Session, *, announce: bool) -> None:
        if self.sessions.pop(session.handle, None):
            self._end(session)
            if announce:
                self.relay(session, session.handle, "Session.Closed", "a{sv}", {})

    def close_started(self) -> None:
        for session in tuple(self.sessions.values()):
            if session.consent and not session.is_orphan:
                self.close(session, announce=True)

    async def crash_backend(self) -> None:
        """End all that the back end did. The portal itself notices nothing."""
        self.has_crashed = self._is_backend_down = True
        for session in self.sessions.values():
            session.is_orphan = True
            self._end(session)
        await self._backend.bus.ask_daemon(message_bus.ReleaseName(self.version.bus_name))

    async def watch_callers(self, task_status: trio.TaskStatus[None]) -> None:
        """End what belongs to a connection when it leaves the bus."""
        async with self.service.bus.signals(member="NameOwnerChanged") as changes:
            task_status.started()
            async for change in changes:
                name, _, new_owner = change.body
                if new_owner:
                    continue
                for session in [one for one in self.sessions.values() if one.sender == name]:
                    self.close(session, announce=False)
                for sender, scope in self._requests.values():
                    if sender == name:
                        scope.cancel()

    def _end(self, session: Session) -> None:
        for listener in self.on_end:
            listener(session)
        for cast in session.casts:
            cast.producer.freeze()
            cast.producer.stop()
        for dialog in self.dialogs:
            if dialog.session is session:
                dialog.answered.set()

    def _register(self, call: Call, app_id: str, _options: Variants) -> None:
        if call.sender in self._app_ids:
            raise CallError(
                PORTAL_FAILED, "Could not register app ID: Connection already associated with an application ID"
            )
        if not (self.shell.folder / f"home/.local/share/applications/{app_id}.desktop").exists():
            raise CallError(PORTAL_FAILED, f"Could not register app ID: App info not found for '{app_id}'")
        self._app_ids[call.sender] = app_id

    def _handle(self, call: Call, kind: str, token: str) -> str:
        if not re.fullmatch(r"[A-Za-z0-9_]+", token):
            raise CallError(INVALID_ARGUMENT, f"Invalid token '{token}'")
        return f"{PORTAL_PATH}/{kind}/{call.sender[1:].replace('.', '_')}/{token}"

    def _request(self, call: Call, options: Variants, work: Callable[[str], Awaitable[Response]] | None = None) -> str:
        """Return the handle of a request, and emit its response once the work is done."""
        self._app_ids.setdefault(call.sender, "")
        handle = self._handle(call, "request", options_of(options, handle_token="s").get("handle_token", "t"))
        scope = trio.CancelScope()
        self._requests[handle] = call.sender, scope

        async def respond() -> None:
            with scope:
                response = await work(handle) if work else (SUCCESS, {})
                self.service.emit(handle, f"{PORTAL}Request.Response", "ua{sv}", *response, to=call.sender)
            self._requests.pop(handle, None)

        call.afterwards.append(respond)
        return handle

    def _close_request(self, call: Call) -> None:
        if call.path not in self._requests:
            raise CallError(UNKNOWN_METHOD, f"Object does not exist at path “{call.path}”")
        self._requests[call.path][1].cancel()

    def _close_session(self, call: Call) -> None:
        if call.path not in self.sessions:
            raise CallError(UNKNOWN_METHOD, f"Object does not exist at path “{call.path}”")
        self.close(self.session_of(call, call.path), announce=False)

    def _inhibit(self, call: Call, _window: str, flags: int, options: Variants) -> str:
        async def hold(handle: str) -> Response:
            self.inhibitors[handle] = flags
            try:
                self.service.emit(handle, f"{PORTAL}Request.Response", "ua{sv}", SUCCESS, {}, to=call.sender)
                await trio.sleep_forever()
            finally:
                del self.inhibitors[handle]

        return self._request(call, options, hold)

    def _create(self, is_remote_desktop: bool, call: Call, options: Variants) -> str:
        if not (token := options_of(options, session_handle_token="s").get("session_handle_token")):
            raise CallError(INVALID_ARGUMENT, "Missing token")
        session = Session(self._handle(call, "session", token), call.sender, is_remote_desktop)

        async def create(_handle: str) -> Response:
            is_restarting, self._is_backend_down = self._is_backend_down, False
            if is_restarting:  # the bus starts the back end, which has not yet found Mutter
                await self._backend.own(self.version.bus_name)
            if is_remote_desktop and (self.shell.is_locked or is_restarting):
                return OTHER, {"session_handle": ("s", session.handle)}
            self.sessions[session.handle] = session
            return SUCCESS, {"session_handle": ("s", session.handle)}

        return self._request(call, options, create)

    def _select_devices(self, call: Call, handle: str, options: Variants) -> str:
        session = self.session_of(call, handle)
        if not session.is_remote_desktop or session.wanted_devices is not None or session.consent:
            raise CallError(FAILED, "Invalid state")
        types = options_of(options, types="u").get("types", ALL_DEVICES)
        if types & ~ALL_DEVICES:
            raise CallError(INVALID_ARGUMENT, f"Unsupported device type: {types & ~ALL_DEVICES:x}")
        if "tokens" not in self._lacking:
            self._take_token(session, options)
        session.wanted_devices = types
        return self._request(call, options)

    def _select_sources(self, call: Call, handle: str, options: Variants) -> str:
        session = self.session_of(call, handle)
        if session.sources is not None or session.consent:
            raise CallError(FAILED, "Invalid state" if session.is_remote_desktop else "Sources already selected")
        sources = options_of(options, types="u", multiple="b", cursor_mode="u")
        if sources.get("cursor_mode", 1) not in {1, 2, 4}:
            raise CallError(INVALID_ARGUMENT, f"Invalid cursor mode {sources['cursor_mode']:x}")
        if not session.is_remote_desktop:
            self._take_token(session, options)
        elif options.get("persist_mode", ("u", 0))[1] or "restore_token" in options:
            raise CallError(INVALID_ARGUMENT, "Remote desktop sessions cannot persist")
        session.sources = sources
        return self._request(call, options)

    def _take_token(self, session: Session, options: Variants) -> None:
        """Look up a token and delete it. Only a successful start stores it again."""
        given = options_of(options, persist_mode="u", restore_token="s")
        session.persist_mode = given.get("persist_mode", 0)
        if session.persist_mode > PERSISTENT:
            raise CallError(INVALID_ARGUMENT, f"Invalid persist mode {session.persist_mode:x}")
        if (token := given.get("restore_token")) is None:
            return
        is_uuid = re.fullmatch(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}", token)
        if not is_uuid and (self.version.has_uuid_tokens or not re.fullmatch(r"[A-Za-z0-9_]+", token)):
            raise CallError(INVALID_ARGUMENT, "Restore token is not a valid UUID string")
        for holder in (session.sender, self._app_ids[session.sender]):
            if consent := self.tokens.pop((holder, session.is_remote_desktop, token), None):
                session.token, session.restored = token, consent

    def _start(self, is_remote_desktop: bool, call: Call, handle: str, _window: str, options: Variants) -> str:
        session = self.session_of(call, handle)
        if session.is_remote_desktop != is_remote_desktop:
            raise CallError(ACCESS_DENIED, "Invalid session")
        if session.consent:
            raise CallError(FAILED, "Can only start once")
        if not is_remote_desktop and session.sources is None:
            raise CallError(FAILED, "Sources not selected")

        async def start(_handle: str) -> Response:
            try:
                return await self._negotiate(session)
            finally:
                if session.consent is None:
                    self.service.nursery.start_soon(self._close_after_response, session)

        return self._request(call, options, start)

    async def _close_after_response(self, session: Session) -> None:
        self.close(session, announce=True)

    async def _negotiate(self, session: Session) -> Response:
        if session.is_orphan or (self.shell.is_locked and session.is_remote_desktop):
            return OTHER, {}
        consent, remember = self._interpret(session, session.restored), True
        is_whole = consent is not None and all(self.shell.monitors[number].is_on for number in consent.monitors)
        if consent is None or self.shell.is_locked or not (is_whole or session.is_remote_desktop):
            dialog = await self._ask(session)
            consent, remember, is_whole = self._interpret(session, dialog.consent), dialog.remember, True
        if consent is None:
            return CANCELLED, {}
        if "pipewire" in self._lacking:
            return OTHER, {}
        results: Variants = {}
        if is_whole and session.sources is not None:
            # GNOME lists monitors in no order that a client can rely on.
            shown = (
                [None] if consent.is_window else [self.shell.monitors[number] for number in reversed(consent.monitors)]
            )
            results["streams"] = ("a(ua{sv})", [await self._cast(session, monitor) for monitor in shown])
        if session.is_remote_desktop:
            results["devices"] = ("u", consent.devices)
            if session.wants_clipboard:
                results["clipboard_enabled"] = ("b", consent.has_clipboard)
        if remember and session.persist_mode:
            token = session.token or self._new_token()
            holder = self._app_ids[session.sender] if session.persist_mode == PERSISTENT else session.sender
            self.tokens[holder, session.is_remote_desktop, token] = consent
            results["restore_token"] = ("s", token)
        session.consent = consent
        if session.handle not in self.sessions:
            self._end(session)
            return OTHER, {}
        return SUCCESS, results

    def _interpret(self, session: Session, consent: Consent | None) -> Consent | None:
        """Return a consent with the monitors that the back end streams for it now, or None if it has to ask."""
        if consent is None or consent.is_window or not self.version.is_plasma:
            return consent
        lit = [one.number for one in self.shell.lit if session.is_remote_desktop or one.x in consent.positions]
        return (
            replace(consent, monitors=tuple(lit))
            if session.is_remote_desktop or len(lit) == len(consent.positions)
            else None
        )

    def _new_token(self) -> str:
        if self.version.has_uuid_tokens:
            return str(uuid.uuid4())
        return base64.b64encode(uuid.uuid4().bytes, b"__").decode().rstrip("=")

    async def _ask(self, session: Session) -> Dialog:
        self.dialogs.append(dialog := Dialog(session))
        self.dialogs_shown += 1
        try:
            await dialog.answered.wait()
        finally:
            self.dialogs.remove(dialog)
        return dialog

    async def _cast(self, session: Session, monitor: Monitor | None) -> tuple[int, Variants]:
        is_lost = iter(["first picture" in self._lacking])

        def picture() -> Image.Image | None:
            if "pictures" in self._lacking or next(is_lost, False):
                return None
            return monitor.picture() if monitor else Image.new("RGB", WINDOW_SIZE, WINDOW_COLOUR)

        def pointer() -> tuple[int, int] | None:
            x, y = self.shell.pointer
            if monitor is None or not monitor.contains(x, y):
                return None
            return round((x - monitor.x) * monitor.scale), round(y * monitor.scale)

        size = (monitor or self.shell.lit[0]).pixels  # a window's buffer has the size of its monitor
        is_plasma = self.version.is_plasma
        name = f"kwin-screencast-Meta-{monitor.number}" if is_plasma and monitor else "meta-screen-cast-src"
        producer = Producer(self._connect_pipewire().detach(), size, session.cursor_mode, picture, pointer, name)
        producer.is_starved = lambda: not is_plasma and monitor is self.shell.lit[0] and len(self.shell.lit) > 1
        node = await self.service.nursery.start(producer.run)
        about: Variants = {"id": ("s", str(len(session.casts))), "source_type": ("u", MONITOR if monitor else WINDOW)}
        about |= {"position": ("(ii)", (monitor.x, 0))} if monitor else {}
        about["size"] = ("(ii)", monitor.size if monitor else size)
        about["mapping_id"] = ("s", str(uuid.uuid4()))
        about = {key: about[key] for key in about if key in {"size", "source_type", *self.version.stream_properties}}
        session.casts.append(Cast(node, producer, monitor, monitor and monitor.geometry))
        return node, about

    def _open_remote(self, call: Call, handle: str, _options: Variants) -> socket.socket:
        if not self.session_of(call, handle).casts:
            raise CallError(FAILED, "No streams available")
        return call.close_afterwards(self._connect_pipewire())

    def _connect_pipewire(self) -> socket.socket:
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(str(self.shell.folder / "runtime/pipewire-0"))
        connection.setblocking(False)
        return connection

    def _casts(self) -> list[Cast]:
        return [cast for session in self.sessions.values() for cast in session.casts]

    def _tell_producers(self, tell: Callable[[Producer], None]) -> None:
        for cast in self._casts():
            tell(cast.producer)

    def _follow_monitors_as_plasma(self) -> None:
        for session in tuple(self.sessions.values()):
            for cast in session.casts:
                if cast.monitor and not (cast.monitor.is_on and cast.monitor.pixels == cast.producer.size):
                    cast.producer.freeze()
            if session.casts and all(cast.monitor and not cast.monitor.is_on for cast in session.casts):
                self.close(session, announce=True)

    def _freeze_moved_streams(self) -> None:
        for session in tuple(self.sessions.values()):
            for cast in session.casts:
                if not cast.monitor or cast.monitor.geometry == cast.geometry:
                    cast.producer.repaint()
                elif self.version.closes_on_monitor_change or not session.is_remote_desktop:
                    self.close(session, announce=True)
                    break
                else:
                    cast.producer.freeze()
