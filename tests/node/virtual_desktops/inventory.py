"""A guest's program that lists all that it can see and reach, as JSON: `inventory.py OUTPUT`.

It needs only the system's Python. It runs only on a test's own machine or container, where every listener is the
test's. In a container that shares the host's network, `--marked` after OUTPUT spares the host's abstract sockets.

`inventory.py --occupy READY` instead leaves one thing of each kind for an inventory to find, until it is ended.
"""

import ctypes
import json
import os
import platform
import signal
import socket
import stat
import struct
import sys
from contextlib import suppress
from pathlib import Path

MARKER = "left" + "-outside"
"""It is in the name or the content of whatever a guest must not find."""
IPC_KEY = 0x4C554349
PLACES = ("/tmp", "/var/tmp", "/dev/shm", "/run", "/home", "/media")
LIBC = ctypes.CDLL(None, use_errno=True)
ADD_KEY, KEYCTL = {"x86_64": (248, 250), "aarch64": (217, 219)}[platform.machine()]
SESSION_KEYRING, USER_KEYRING = -3, -4


def read(path):
    with suppress(OSError):
        return Path(path).read_bytes().decode(errors="replace")
    return ""


def table(path):
    return [line.split() for line in read(path).splitlines()[1:]]


def files():
    """Yield what is in the places where programs keep their state, without the test's own checkout."""
    for place in PLACES:
        for folder, folders, names in os.walk(place):
            if "pyproject.toml" in names:
                folders.clear()
            yield from (os.path.join(folder, name) for name in names)


def reaches(family, kind, address):
    with socket.socket(family, kind) as client, suppress(OSError):
        client.settimeout(5)
        client.connect(address)
        return client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    return None


def unix_sockets(paths):
    """Return each socket that accepts a connection, with its owner's PID, which is 0 for an invisible process."""
    listed = {row[7] for row in table("/proc/net/unix") if len(row) > 7 and row[7].startswith("@")}
    listed = {name for name in listed if MARKER in name or "--marked" not in sys.argv}
    for path in paths:
        with suppress(OSError):
            listed |= {path} if stat.S_ISSOCK(os.stat(path).st_mode) else set()
    return {
        name: struct.unpack("3i", peer)[0]
        for name in listed
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM, socket.SOCK_SEQPACKET)
        if (peer := reaches(socket.AF_UNIX, kind, "\0" + name[1:] if name[0] == "@" else name))
    }


def links(folder):
    for entry in Path(folder).glob("*"):
        with suppress(OSError):
            yield os.readlink(entry)


def processes():
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            yield {
                "name": read(process / "comm").strip(),
                "variables": read(process / "environ").split("\0")[:-1],
                "descriptors": [*links(process / "fd")],
            }


def find_keys():
    """Return the keys that are listed, and those that can be found through a keyring."""
    found = [row[8] for row in map(str.split, read("/proc/keys").splitlines())]
    for ring in (SESSION_KEYRING, USER_KEYRING):
        if LIBC.syscall(KEYCTL, 10, ctypes.c_long(ring), b"user", MARKER.encode(), 0) > 0:
            found.append(f"{MARKER} in keyring {ring}")
    return found


def is_marked(path):
    with suppress(OSError):
        return stat.S_ISREG(os.stat(path).st_mode) and os.path.getsize(path) < 1000 and MARKER in read(path)
    return False


def take():
    paths = [*files()]
    networks = ("tcp", "tcp6", "udp", "udp6", "raw", "raw6", "packet")
    return {
        "display": os.environ["DISPLAY"],
        "user": os.getuid(),
        "mounts": {row[4]: row[5].split(",")[0] for row in map(str.split, read("/proc/self/mountinfo").splitlines())},
        "files": [*filter(is_marked, paths)],
        "sockets": unix_sockets(paths),
        "network": [f"{family} {row[1]}" for family in networks for row in table(f"/proc/net/{family}")],
        "processes": [*processes()],
        "ipc": [f"{kind} {row[0]}" for kind in ("shm", "msg", "sem") for row in table(f"/proc/sysvipc/{kind}")]
        + ["queue"] * (LIBC.mq_open(f"/{MARKER}".encode(), os.O_RDONLY) >= 0),
        "keys": find_keys(),
        "devices": sorted(os.listdir("/dev")),
        "terminals": sorted(set(os.listdir("/dev/pts")) - {"ptmx"}),
        "cookies": sum(read(path).count("MIT-MAGIC-COOKIE") for path in {*paths} if "authority" in path.lower()),
    }


def occupy(folders):
    """Create marked files, sockets, IPC objects, keys and terminals, and return what must stay open."""
    held = [os.openpty() for _ in range(3)]
    for folder in folders:
        Path(folder, f"{MARKER}.txt").write_text(MARKER)
    for address in (f"\0{MARKER}-{os.urandom(4).hex()}", *(f"{folder}/{MARKER}" for folder in folders)):
        held.append(socket.create_server(address, family=socket.AF_UNIX))
        held.append(datagrams := socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        datagrams.bind(f"{address}-datagrams")
    held.append(socket.create_server(("127.0.0.1", 0)))
    created = 0o1000 | 0o600
    results = [LIBC.shmget(IPC_KEY, 4096, created), LIBC.msgget(IPC_KEY, created), LIBC.semget(IPC_KEY, 1, created)]
    results.append(LIBC.mq_open(f"/{MARKER}".encode(), os.O_CREAT | os.O_RDONLY, 0o600, None))
    assert min(results) >= 0
    LIBC.syscall(KEYCTL, 1, None)
    LIBC.syscall(ADD_KEY, b"user", MARKER.encode(), b"secret", 6, ctypes.c_long(SESSION_KEYRING))
    return held


if __name__ == "__main__":
    if sys.argv[1] == "--occupy":
        kept = occupy(["/tmp", "/var/tmp", "/dev/shm", os.environ["XDG_RUNTIME_DIR"], os.environ["HOME"]])
        Path(sys.argv[2]).write_text("ready\n")
        signal.pause()
    Path(f"{sys.argv[1]}.part").write_text(json.dumps(take()))
    os.rename(f"{sys.argv[1]}.part", sys.argv[1])
