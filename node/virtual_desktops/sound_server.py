"""A private sound server with one inaudible output and no hardware: PulseAudio if it is installed, or else PipeWire.

Installing PulseAudio would remove a PipeWire desktop's own sound packages, so Lucid never asks for it.
Source: pulseaudio(1), pipewire.conf(5), and the configuration manuals of WirePlumber 0.4 and 0.5.
"""

import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import trio

from pipeline.child import child
from pipeline.patience import move_on_when_stalled
from pipeline.sources.sound import NoSoundError, has_output
from pipeline.system_packages import install_command

START_S: Final = 15.0
_PIPEWIRE: Final = """
context.properties = { core.daemon = true, core.name = pipewire-0, support.dbus = false }
context.spa-libs = { audio.convert.* = audioconvert/libspa-audioconvert, support.* = support/libspa-support }
context.modules = [
    { name = libpipewire-module-protocol-native }
    { name = libpipewire-module-access }
    { name = libpipewire-module-metadata }
    { name = libpipewire-module-client-node }
    { name = libpipewire-module-adapter }
    { name = libpipewire-module-link-factory }
    { name = libpipewire-module-protocol-pulse, args = { server.address = [ "unix:native" ] } }
]
context.objects = [{ factory = adapter, args = {
    factory.name = support.null-audio-sink, node.name = desk, media.class = Audio/Sink, audio.position = "FL,FR"
} }]
"""
_WITH_MANAGER: Final = """
(
    until [ -S "$HOME/pulse/native" ]; do kill -0 $$ && sleep 0.05 || exit; done
    exec "$2"
) &
exec "$1"
"""
"""Starts WirePlumber in the same sandbox, because PipeWire does not trust a process that it cannot see. WirePlumber
exits when PipeWire does."""
_CONFIG_FILES: Final = {
    "pipewire/pipewire.conf": _PIPEWIRE,
    # WirePlumber 0.4 reads the next two, and 0.5 the last.
    # Its access rules admit the programs of an enclosure, which PipeWire takes for Flatpak's.
    "wireplumber/main.lua.d/90-enable-all.lua": 'load_module("metadata") device_defaults.enable() '
    "default_access.properties = {} default_access.enable()",
    "wireplumber/bluetooth.lua.d/90-enable-all.lua": "",
    "wireplumber/wireplumber.conf.d/lucid.conf": "wireplumber.profiles = { main = { "
    "hardware.audio = disabled, hardware.bluetooth = disabled, hardware.video-capture = disabled } }",
}


@asynccontextmanager
async def sound_server(directory: Path, prefix: Sequence[str] = ()) -> AsyncIterator[str]:
    """Run the server in a private directory, and yield its PulseAudio socket. Raises NoSoundError.

    `prefix` starts it in a sandbox that shows the directory.
    """
    socket, log = directory / "pulse/native", directory / "sound.log"
    socket.parent.mkdir(0o700, exist_ok=True)
    private = [f"{name}={directory}" for name in ("HOME", "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME")]
    command = [*prefix, "env", "-i", *private, *_prepare_command(directory, socket)]
    with log.open("wb") as errors:
        async with child(command, stderr=errors.fileno()):
            if not await _wait_until(_is_listening, socket):
                reason = log.read_text(encoding="utf-8", errors="replace").strip().rpartition("\n")[2]
                raise NoSoundError(f"the sound server did not start within {START_S:g} s: {reason or 'try again'}")
            if not await _wait_until(has_output, socket):  # PipeWire refuses programs until WirePlumber has started
                raise NoSoundError(f"the sound server has no output after {START_S:g} s: try again")
            yield str(socket)


def _prepare_command(directory: Path, socket: Path) -> list[str]:
    if pulseaudio := shutil.which("pulseaudio"):
        modules = ["-L", "module-null-sink sink_name=desk", "-L", f"module-native-protocol-unix socket={socket}"]
        return [pulseaudio, "-n", "--daemonize=no", "--exit-idle-time=-1", "--use-pid-file=no", *modules]
    pipewire, wireplumber = shutil.which("pipewire"), shutil.which("wireplumber")
    if not (pipewire and wireplumber):
        raise NoSoundError(f"sound on a virtual desktop requires PipeWire: {install_command('pipewire wireplumber')}")
    for name, text in _CONFIG_FILES.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text, encoding="utf-8")
    return ["/bin/sh", "-c", _WITH_MANAGER, "sh", pipewire, wireplumber]


async def _wait_until(is_ready: Callable[[str], Awaitable[bool]], socket: Path) -> bool:
    with move_on_when_stalled(START_S):
        while True:
            if await is_ready(str(socket)):
                return True
            await trio.sleep(0.05)
    return False


async def _is_listening(socket: str) -> bool:
    with suppress(OSError):
        async with await trio.open_unix_socket(socket):
            return True
    return False
