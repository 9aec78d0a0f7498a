"""Runs a function as an ordinary user on a machine of its own: in new namespaces, with only its own listeners.

Root becomes the account `owner`. Anyone else keeps their user ID, and builds the machine in a user namespace.
"""

import importlib
import json
import os
import stat
import subprocess
import sys
from pathlib import Path

import trio

from tests.costs import ROOT

OWNER_ID = 61234
HOME = Path("/home/owner")
ADDRESS = "198.51.100.1"
"""The machine's own address besides loopback."""
NEIGHBOUR = "198.51.100.2"
"""Another host, in the network namespace `neighbour`. Only a machine that root has built has it."""
_EMPTIED = ("/tmp", "/var/tmp", "/dev/shm", "/run", "/home")
_NEIGHBOURS_SERVER = f"""
import socket
with socket.create_server(("{NEIGHBOUR}", 80)) as server:
    print(flush=True)
    while True:
        server.accept()[0].close()
"""


def on_own_machine(function, *arguments, seconds=600):
    """Return the result of an async function. It and the arguments travel as JSON."""
    as_user = [] if os.geteuid() == 0 else ["--map-current-user", "--keep-caps"]
    namespaces = ["unshare", *as_user, "--net", "--mount", "--ipc", "--pid", "--kill-child", "--mount-proc"]
    order = json.dumps([function.__module__, function.__name__, arguments])
    # The shell is the first process, because that has to reap orphans.
    program = ["sh", "-c", '"$@"; exit', "sh", sys.executable, "-m", __name__, "build", order]
    command = ["setpriv", "--pdeathsig", "KILL", *namespaces, *program]
    done = subprocess.run(
        command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, timeout=seconds, check=False
    )
    assert done.returncode == 0, done.stdout
    return json.loads(done.stdout.splitlines()[-1])


def _run(*command):
    subprocess.run([*map(str, command)], check=True, close_fds=False, env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"})


def _empty_directories():
    """Replace the directories that have sockets, and those above the checkout that are closed to others."""
    needed = sorted({ROOT, Path(sys.prefix), Path(sys.base_prefix)})
    descriptors = {path: os.open(path, os.O_PATH) for path in needed}
    closed = {parent for path in needed for parent in path.parents if not parent.stat().st_mode & stat.S_IXOTH}
    emptied = {*map(Path, _EMPTIED), *closed}
    for folder in sorted(folder for folder in emptied if emptied.isdisjoint(folder.parents)):
        _run("mount", "-t", "tmpfs", "-o", f"mode={1777 if folder.name in {'tmp', 'shm'} else 755}", "tmpfs", folder)
    for path, descriptor in descriptors.items():
        if not path.exists():
            path.mkdir(parents=True)
            _run("mount", "--no-canonicalize", "--bind", f"/proc/{os.getpid()}/fd/{descriptor}", path)


def _connect_neighbour():
    _run("ip", "netns", "add", "neighbour")
    _run("ip", "link", "add", "wire", "type", "veth", "peer", "name", "wire", "netns", "neighbour")
    for where, address in (((), ADDRESS), (("-n", "neighbour"), NEIGHBOUR)):
        _run("ip", *where, "address", "add", f"{address}/24", "dev", "wire")
        _run("ip", *where, "link", "set", "wire", "up")
    command = ["nsenter", "--net=/run/netns/neighbour", sys.executable, "-c", _NEIGHBOURS_SERVER]
    subprocess.Popen(command, stdout=subprocess.PIPE).stdout.readline()


def _follow_address_requests():
    """Let the owner get a further address, as from another Wi-Fi, by writing it to /run/new-address."""
    os.mkfifo("/run/new-address")
    os.chown("/run/new-address", OWNER_ID, OWNER_ID)
    script = 'read -r address </run/new-address && ip address add "$address/32" dev wire'
    subprocess.Popen(["sh", "-c", script], stdout=subprocess.DEVNULL)


def _build(order):
    is_root = os.geteuid() == 0
    user = OWNER_ID if is_root else os.geteuid()
    os.umask(0o022)
    _empty_directories()
    _run("ip", "link", "set", "lo", "up")
    for folder in (HOME, Path(f"/run/user/{user}")):
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o700)
        os.chown(folder, user, -1)
    identity = ["--inh-caps=-all", "--ambient-caps=-all"]
    if is_root:
        Path("/run/passwd").write_text(f"{Path('/etc/passwd').read_text()}owner:x:{user}:{user}::{HOME}:/bin/bash\n")
        _run("mount", "--bind", "/run/passwd", "/etc/passwd")
        if os.path.exists("/dev/net/tun"):  # udev opens it to everyone
            _run("mknod", "--mode=666", "/run/tun", "c", 10, 200)
            _run("mount", "--bind", "/run/tun", "/dev/net/tun")
        _connect_neighbour()
        _follow_address_requests()
        identity = [f"--reuid={user}", f"--regid={user}", "--clear-groups"]
    variables = {"PATH": "/usr/bin:/bin", "HOME": str(HOME), "SHELL": "/bin/bash", "LANG": "C.UTF-8"}
    variables |= {"XDG_RUNTIME_DIR": f"/run/user/{user}", "PYTHONDONTWRITEBYTECODE": "1"}
    variables |= {name: os.environ[name] for name in os.environ.keys() & {"PYTHONPYCACHEPREFIX"}}
    os.chdir(ROOT)
    os.execvpe("setpriv", ["setpriv", *identity, sys.executable, "-m", __spec__.name, "work", order], variables)


def _work(order):
    module, name, arguments = json.loads(order)
    function = getattr(importlib.import_module(module), name)
    os.chdir(HOME)
    print(json.dumps(trio.run(function, *arguments)))


if __name__ == "__main__":
    {"build": _build, "work": _work}[sys.argv[1]](sys.argv[2])
