"""Connects an enclosure to the network that the owner has chosen.

An enclosure shares the machine's network only where Landlock keeps it from the abstract Unix sockets, which belong to a
network. Otherwise it has its own, and slirp4netns makes its connections from outside. That would reach the machine's
own services at each of its addresses, so the enclosure gets a route that prohibits each one. Its programs are in a
user namespace of their own, and cannot change routes. Source: slirp4netns(1), ip-route(8).
"""

import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final

import trio

from node.exits import UnavailableError
from node.runtime.nursery import bare_nursery
from node.virtual_desktops.sandbox.contents import DesktopNetwork
from node.virtual_desktops.sandbox.kernel import can_scope_sockets
from pipeline.child import Child, child
from pipeline.linux_calls import memfd_create
from pipeline.patience import move_on_when_stalled
from pipeline.system_packages import install_command

SLIRP_GATEWAY: Final = "10.0.2.2"
"""The address of the machine's loopback services, if the enclosure may reach them."""
SLIRP_RESOLVER: Final = "10.0.2.3"
START_S: Final = 15.0
_TUNNEL: Final = "/dev/net/tun"
_ALWAYS_LOCAL: Final = frozenset({"127.0.0.0/8", "224.0.0.0/4"})


def shares_network(network: DesktopNetwork) -> bool:
    """Return whether an enclosure with a network is in the machine's own network namespace."""
    return network is DesktopNetwork.HOST and can_scope_sockets()


def uses_slirp(network: DesktopNetwork) -> bool:
    """Return whether slirp4netns makes the connections of an enclosure with a network."""
    return network is not DesktopNetwork.NONE and not shares_network(network)


def describe_network(network: DesktopNetwork) -> str:
    """Return what an enclosure reaches on this machine, as the end of a sentence."""
    return network.description + (f" at {SLIRP_GATEWAY}" * (network is DesktopNetwork.HOST and uses_slirp(network)))


def network_problem(network: DesktopNetwork) -> str:
    """Return why an enclosure cannot get a network, with the remedy, or an empty string if it can."""
    if not uses_slirp(network):
        return ""
    is_host = network is DesktopNetwork.HOST
    cause = "without Landlock of Linux 6.12, a network that excludes your own display" if is_host else "this network"
    needed = {"slirp4netns": "slirp4netns"} | ({} if is_host else {"ip": "iproute2"})
    if missing := " ".join(package for program, package in needed.items() if not _find(program)):
        return f"{cause} needs {missing}. Run `{install_command(missing)}`, or choose `--network none`"
    if not os.access(_TUNNEL, os.R_OK | os.W_OK):
        return f"{cause} needs {_TUNNEL}. Run `sudo modprobe tun; sudo chmod 666 {_TUNNEL}`, or choose `--network none`"
    return ""


@asynccontextmanager
async def connected(holder: int, network: DesktopNetwork, warn: Callable[[str], None]) -> AsyncIterator[None]:
    """Give the network namespace of a process its connections during the block. Raises UnavailableError."""
    if not uses_slirp(network):
        yield
        return
    options = ["--configure", "--mtu=65520", "--enable-seccomp"]
    options += ["--disable-host-loopback"] if network is DesktopNetwork.INTERNET else []
    with os.fdopen(memfd_create("errors"), "rb") as errors:
        async with AsyncExitStack() as stack:
            command = ["env", "-i", _find("slirp4netns"), *options, "--ready-fd=3", str(holder), "tap0"]
            # It writes its progress to standard output too, so the pipe gets another number.
            redirected = ["sh", "-c", 'exec "$@" 3>&1 >/dev/null', "sh"]
            slirp, ready = await _start(stack, [*redirected, *command], errors.fileno())
            is_ready = False
            with move_on_when_stalled(START_S):
                is_ready = bool(await ready.receive_some(1))
            if not is_ready:
                errors.seek(0)
                cause = errors.read().decode(errors="replace").strip().partition("\n")[0] or "no error output"
                raise UnavailableError(f"slirp4netns has failed ({cause}). Correct that, or choose `--network none`")
            async with bare_nursery() as nursery:
                if network is DesktopNetwork.INTERNET:
                    _, changes = await _start(stack, [_find("ip"), "-4", "monitor", "address"], subprocess.DEVNULL)
                    prohibited = await _prohibit_own_addresses(holder, set())
                    nursery.start_soon(_follow_addresses, holder, prohibited, changes, slirp, warn)
                yield
                nursery.cancel_scope.cancel()


async def _start(stack: AsyncExitStack, command: list[str], errors: int) -> tuple[Child, trio.lowlevel.FdStream]:
    """Run a command until a stack closes, and return it with its output."""
    reading, writing = os.pipe()
    output = await stack.enter_async_context(trio.lowlevel.FdStream(reading))
    try:
        return await stack.enter_async_context(child(command, stdout=writing, stderr=errors)), output
    finally:
        os.close(writing)


async def _follow_addresses(
    holder: int, prohibited: set[str], changes: trio.abc.ReceiveStream, slirp: Child, warn: Callable[[str], None]
) -> None:
    """Prohibit each address that the machine gets, as on another Wi-Fi. If that fails, disconnect the enclosure."""
    cause = "`ip monitor` has ended"
    try:
        async for _ in changes:
            prohibited = await _prohibit_own_addresses(holder, prohibited)
    except (UnavailableError, OSError) as error:
        cause = str(error)
    slirp.process.kill()
    warn(f"The desktop has lost its network, because this machine's addresses cannot be followed: {cause}")


async def _prohibit_own_addresses(holder: int, former: set[str]) -> set[str]:
    """Bring the enclosure's routes up to date, and return their destinations. Raises UnavailableError."""
    local = await _run([_find("ip"), "-4", "-oneline", "address", "show"])
    addresses = {
        words[at + 1].partition("/")[0]
        for words in map(str.split, local.splitlines())
        for at, word in enumerate(words[:-1])
        if word in {"inet", "brd"}
    }
    wanted = addresses - {SLIRP_GATEWAY, SLIRP_RESOLVER} | _ALWAYS_LOCAL
    steps = [f"route replace prohibit {address}\n" for address in wanted - former]
    steps += [f"route delete prohibit {address}\n" for address in former - wanted]
    as_its_root = [] if os.geteuid() == 0 else ["--user", "--preserve-credentials"]
    inside = ["nsenter", f"--target={holder}", "--net", *as_its_root]
    await _run([*inside, _find("ip"), "-batch", "-"], "".join(steps))
    return wanted


async def _run(command: list[str], typed: str = "") -> str:
    done = await trio.run_process(command, stdin=typed.encode(), capture_stdout=True, capture_stderr=True, check=False)
    if done.returncode:
        cause = done.stderr.decode(errors="replace").strip().partition("\n")[0]
        raise UnavailableError(f"its routes cannot be set ({cause}). Correct that, or choose `--network none`")
    return done.stdout.decode(errors="replace")


def _find(program: str) -> str:
    """Return a program's path, or an empty string. Some systems keep `ip` outside an ordinary user's PATH."""
    return shutil.which(program) or (shutil.which(program, path="/usr/sbin:/sbin") if program == "ip" else "") or ""
