"""Checks for exposure: file permissions, and sockets that lead off this machine.

The sockets are read from the kernel, so one that a library opened is found too. The daemon may use only Unix sockets
and loopback. Its child tor may connect anywhere, but may listen only on loopback.
"""

import ipaddress
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from node.alerts.findings import Finding
from node.home.data_directory import Home
from node.runtime import ownership
from node.text.console import shell_word

_TABLES: Final = ("tcp", "tcp6", "udp", "udp6", "raw", "raw6")
_LISTEN: Final = 0x0A


def permissions(home: Home) -> Iterator[Finding]:
    """Check the owner and mode of the data directory and its secret files."""
    if not home.path.exists():
        return
    about = home.path.stat()
    if os.geteuid() not in {0, about.st_uid}:
        yield Finding("home.foreign", f"{home.path} belongs to another user: run this command as that user", stops=True)
        return
    if about.st_mode & 0o077:
        yield Finding("home.open", f"other users can read the data directory: run chmod 700 {shell_word(home.path)}")
    yield from readonly(home)
    if (closed := ownership.find_inaccessible(home.path, whole=True)) is not None:
        yield Finding("file.foreign", ownership.ownership_message(home.path, closed), stops=True)
        return
    yield from _unreadable(home)
    for path in (home.vault, home.tpm, home.onion, home.control):  # secrets and the control socket
        with suppress(FileNotFoundError):
            status = path.lstat()
            if status.st_uid != about.st_uid:
                remedy = f"run chown --reference={shell_word(home.path)} {shell_word(path)}"
                yield Finding(
                    "file.foreign", f"{path} has a different owner than the data directory: {remedy}", stops=True
                )
            elif status.st_mode & 0o077:
                yield Finding("file.open", f"other users can access {path}: run chmod 600 {shell_word(path)}")


def _unreadable(home: Home) -> Iterator[Finding]:
    """Name what the owner may not read. The files on the devices' desktops are their users' concern."""
    paths = [path for path in ownership.unreadable_paths(home.path) if home.access_desktops not in path.parents]
    if paths:
        others = f" and {len(paths) - 1} more" if paths[1:] else ""
        remedy = f"run `chmod -R u+rwX {shell_word(os.path.commonpath(paths))}`"
        yield Finding("file.unusable", f"{paths[0]}{others} cannot be read (permission denied): {remedy}")


def readonly(home: Home) -> Iterator[Finding]:
    """Check that the data directory is writable. The kernel remounts a disk read-only after errors."""
    if not os.access(home.path, os.W_OK):
        remedy = "check `dmesg` for disk errors, remount the disk read-write, or run chmod u+w"
        yield Finding("home.readonly", f"{home.path} is not writable: {remedy}", stops=True)


class IpSocket(NamedTuple):
    """An IP socket of a process."""

    table: str
    local: str
    peer: str
    listens: bool

    @property
    def leaves(self) -> bool:
        """Whether it is bound or connected to a non-loopback address."""
        return not _is_loopback(self.local) or not (self.listens or _is_loopback(self.peer))


def sockets(pid: int) -> list[IpSocket]:
    """Return the IP sockets of a process. Raises OSError without permission to see them."""
    own = set[str]()
    for entry in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # closed in the meantime
            target = os.readlink(entry)
            if target.startswith("socket:["):
                own.add(target[8:-1])
    listed = []
    for table in _TABLES:
        with suppress(FileNotFoundError):  # the kernel has no IPv6
            for line in Path(f"/proc/{pid}/net/{table}").read_text(encoding="utf-8").splitlines()[1:]:
                fields = line.split()
                if fields[9] in own:
                    local, peer = (_address(text) for text in fields[1:3])
                    listed.append(
                        IpSocket(table, local, peer, table.startswith("tcp") and int(fields[3], 16) == _LISTEN)
                    )
    return listed


def leaks(daemon: int) -> Iterator[Finding]:
    """Check the daemon and its children for sockets that listen publicly or bypass Tor."""
    try:
        yield from _leaks(f"the daemon ({daemon})", sockets(daemon), may_connect=False)
        for child in _children(daemon):
            with suppress(FileNotFoundError, ProcessLookupError):  # exited in the meantime
                yield from _leaks(f"the daemon's child process ({child})", sockets(child), may_connect=True)
    except OSError as error:
        remedy = "try again while it is running, or list them with `sudo ss -tuwap`"
        yield Finding("leak.unknown", f"cannot inspect the daemon's sockets ({error.strerror}): {remedy}")


def _leaks(whose: str, sockets: Iterable[IpSocket], *, may_connect: bool) -> Iterator[Finding]:
    for one in sockets:
        if one.leaves and one.listens:
            remedy = "stop the node and remove whatever opened that port"
            yield Finding(
                "leak.listening", f"{whose} listens publicly on {one.local} ({one.table}): {remedy}", stops=True
            )
        elif one.leaves and not may_connect:
            remedy = "this reveals the node's IP address; stop the node and remove whatever opened that connection"
            yield Finding(
                "leak.connection",
                f"{whose} has a connection that bypasses Tor, from {one.local} to {one.peer} ({one.table}): {remedy}",
                stops=True,
            )


def _children(pid: int) -> list[int]:
    children = set[int]()
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError):
            children |= {int(word) for word in (task / "children").read_text(encoding="utf-8").split()}
    return sorted(children)


def _address(text: str) -> str:
    """Convert the kernel's notation (0100007F:1F90, 32-bit words in host byte order) to ADDRESS:PORT."""
    digits, _, port = text.partition(":")
    packed = b"".join(int(digits[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(digits), 8))
    address = ipaddress.ip_address(packed)
    return f"[{address}]:{int(port, 16)}" if address.version == 6 else f"{address}:{int(port, 16)}"


def _is_loopback(spelled: str) -> bool:
    address = ipaddress.ip_address(spelled.rpartition(":")[0].strip("[]"))
    mapped = getattr(address, "ipv4_mapped", None)
    return bool((mapped or address).is_loopback)
