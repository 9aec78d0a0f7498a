"""The fake's Wayland socket. Like Mutter's, it describes monitors and the keymap, and has no protocol of wlroots.

Source: wayland.xml and xdg-output-unstable-v1.xml.
"""

import socket
import struct
from contextlib import suppress

import trio

from pipeline.linux_calls import memfd_create
from tests.desktops.fake.shell import Monitor, Shell

_GLOBALS = {1: ("wl_compositor", 6), 2: ("wl_shm", 2), 3: ("wl_seat", 9), 4: ("zxdg_output_manager_v1", 3)}
_FIRST_OUTPUT = 10


def _encode(value: int | str) -> bytes:
    if isinstance(value, int):
        return struct.pack("=i", value)
    data = value.encode() + b"\0"
    return struct.pack("=I", len(data)) + data + bytes(-len(data) % 4)


class _Client:
    def __init__(self, connection: socket.socket, shell: Shell, output_version: int) -> None:
        self._connection, self._shell, self._output_version = connection, shell, output_version
        self._objects: dict[int, str] = {1: "wl_display"}
        self._outputs = dict[int, Monitor]()

    async def serve(self) -> None:
        pending = b""
        self._shell.on.keymap.append(self._send_keymaps)
        with self._connection, suppress(ConnectionError):
            while True:
                await trio.lowlevel.wait_readable(self._connection)
                if not (data := self._connection.recv(1 << 16)):
                    break
                pending += data
                while len(pending) >= 8 and len(pending) >= (size := struct.unpack_from("=H", pending, 6)[0]) >= 8:
                    self._request(*struct.unpack_from("=IH", pending), pending[8:size])
                    pending = pending[size:]
        self._shell.on.keymap.remove(self._send_keymaps)

    def _request(self, target: int, opcode: int, body: bytes) -> None:
        numbers = struct.unpack(f"={len(body) // 4}I", body)
        match self._objects.get(target), opcode:
            case "wl_display", 0:
                self._send(numbers[0], 0, 0)
                self._send(1, 1, numbers[0])
            case "wl_display", 1:
                self._objects[numbers[0]] = "wl_registry"
                for name, (interface, version) in self._globals(self._shell.lit).items():
                    self._send(numbers[0], 0, name, interface, version)
            case "wl_registry", 0:
                self._bind(numbers[0], *numbers[-2:])
            case "wl_seat", 1:
                self._objects[numbers[0]] = "wl_keyboard"
                self._send_keymaps()
            case "wl_keyboard", 0:
                del self._objects[target]
            case "zxdg_output_manager_v1", 1:
                self._objects[numbers[0]], monitor = "zxdg_output_v1", self._outputs[numbers[1]]
                self._send(numbers[0], 0, monitor.x, 0)
                self._send(numbers[0], 1, *monitor.size)
                self._send(numbers[0], 3, f"Meta-{monitor.number}")
                self._send(numbers[1], 2)
            case None, _:
                self._send(1, 0, 1, 0, f"invalid object {target}")

    def _globals(self, monitors: list[Monitor]) -> dict[int, tuple[str, int]]:
        return _GLOBALS | {_FIRST_OUTPUT + monitor.number: ("wl_output", self._output_version) for monitor in monitors}

    def _bind(self, name: int, version: int, new: int) -> None:
        # A client may not yet know that a monitor is gone, so compositors let it bind one.
        interface, highest = self._globals(self._shell.monitors).get(name, ("", 0))
        if not 0 < version <= highest:
            self._send(1, 0, 1, 0, f"invalid version for global {interface} ({name})")
            return
        self._objects[new] = interface
        if interface == "wl_seat":
            self._send(new, 0, 3)  # a pointer and a keyboard
        elif interface == "wl_output":
            monitor = self._outputs[new] = self._shell.monitors[name - _FIRST_OUTPUT]
            self._send(new, 0, monitor.x, 0, 0, 0, 0, "MetaVendor", "MetaVirtualMonitor", monitor.quarters)
            self._send(new, 1, 3, *monitor.mode, 60_000)
            if version >= 4:
                self._send(new, 4, f"Meta-{monitor.number}")
            if version >= 2:
                self._send(new, 3, -int(-monitor.scale // 1))
                self._send(new, 2)

    def _send_keymaps(self) -> None:
        text = self._shell.keyboard.keymap_text + b"\0"
        for keyboard in (number for number, interface in self._objects.items() if interface == "wl_keyboard"):
            with open(memfd_create("keymap"), "wb", buffering=0) as file:
                file.write(text)
                self._send(keyboard, 0, 1, len(text), fds=(file.fileno(),))

    def _send(self, source: int, opcode: int, *values: int | str, fds: tuple[int, ...] = ()) -> None:
        body = b"".join(map(_encode, values))
        with suppress(ConnectionError):
            socket.send_fds(self._connection, [struct.pack("=IHH", source, opcode, 8 + len(body)) + body], fds)


async def serve_wayland(shell: Shell, output_version: int, task_status: trio.TaskStatus[None]) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(shell.folder / "runtime/wayland-0"))
        listener.listen()
        task_status.started()
        async with trio.open_nursery() as nursery:
            while True:
                await trio.lowlevel.wait_readable(listener)
                nursery.start_soon(_Client(listener.accept()[0], shell, output_version).serve)
