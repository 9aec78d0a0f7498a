"""What a person does to the machine, and a root shell in it that needs no login."""

import base64
import json
import secrets
import shlex
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from node.appliance.firstboot import HOME
from tests.system.waiting import wait_blocking
from tests.system.whole_machine.base_image import BOOT_AT, MACHINES

PATIENCE_S = 900
"""The deadline for one step on an emulated processor of a busy host."""
_PROXY = "10.0.2.100:1080"
_BOARDS = {
    "amd64": ("-machine q35 -cpu Nehalem -global ICH9-LPC.disable_s3=0", "ttyS0"),
    "arm64": ("-machine virt -cpu cortex-a76", "ttyAMA0"),  # the Raspberry Pi 5's processor
}


class Machine:
    """A machine with a card. `base` is its base image's directory, and its tor uses the network `private_tor`."""

    def __init__(self, folder, base, card, private_tor, *, kvm=False):
        self.folder, self.card = folder, card
        self._base, self._tor, self._kvm = base, private_tor, kvm
        self._running = ExitStack()
        self._plugged = set()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.cut_power()

    # The hardware

    def power_on(self, *, has_tpm=False, clock="utc"):
        """Start the machine, and wait until its shell answers."""
        board, console = _BOARDS[self._base.name]
        words = f"{board} -smp 2 -m 2G -nodefaults -display none -device virtio-rng -device qemu-xhci".split()
        words += ["-accel", "kvm" if self._kvm else "tcg,thread=multi,tb-size=1024", "-rtc", f"base={clock}"]
        words += ["-kernel", self._base / "kernel", "-initrd", self._base / "initrd"]
        words += ["-append", f"{self._command_line()} console={console}"]
        words += ["-drive", f"if=virtio,format=raw,file={self.card}", "-nic", self._network()]
        words += ["-chardev", "file,id=console,path=console,append=on", "-serial", "chardev:console"]
        words += ["-qmp", "unix:monitor,server=on,wait=off", "-chardev", "socket,id=sh,path=shell,server=on,wait=off"]
        words += ["-device", "virtio-serial", "-device", "virtserialport,chardev=sh,name=shell"]
        words += self._start_tpm() if has_tpm else []
        self._start(f"qemu-system-{MACHINES[self._base.name]}", *words)
        self._monitor, self._shell = self._connect("monitor"), self._connect("shell")
        self._ask_monitor("qmp_capabilities")
        for name in sorted(self._plugged):
            self.plug(name)
        self.wait_for_shell()

    def cut_power(self):
        self._running.close()

    def reset(self):
        self._ask_monitor("system_reset")
        self.wait_for_shell()

    def wait_until_suspended(self):
        wait_blocking("suspend", lambda: self._ask_monitor("query-status")["status"] == "suspended", PATIENCE_S)

    def wake(self):
        self._ask_monitor("system_wakeup")
        self.wait_for_shell()

    def plug(self, name):
        """Plug in the USB disk NAME.img."""
        drive = f"{name}-{secrets.token_hex(4)}"
        self._ask_monitor("blockdev-add", {"driver": "file", "node-name": drive, "filename": f"{name}.img"})
        self._ask_monitor("device_add", {"driver": "usb-storage", "id": name, "drive": drive})
        self._plugged.add(name)

    def unplug(self, name):
        self._ask_monitor("device_del", {"id": name})
        self._plugged.remove(name)
        for node in self._ask_monitor("query-named-block-nodes"):
            if node["node-name"].startswith(f"{name}-"):
                wait_blocking("released disk", lambda node=node: self._release(node), not_ready=(AssertionError,))

    def _release(self, node):
        return self._ask_monitor("blockdev-del", {"node-name": node["node-name"]}) == {}

    def _command_line(self):
        """Return the card's command line for the kernel, as the Pi's firmware reads it, and tor's configuration."""
        line = subprocess.check_output(["mtype", "-i", f"{self.card}@@{BOOT_AT}", "::/cmdline.txt"], text=True)
        torrc = base64.b64encode(f"{self._tor.torrc}Socks4Proxy {_PROXY}\n".encode()).decode()
        return f"{line.strip()} systemd.set_credential_binary=torrc:{torrc}"

    def _network(self):
        prefix = (self._tor.folder / "addresses").read_text()
        proxy = shlex.join([sys.executable, "-I", "-S", str(Path(__file__).with_name("relay_proxy.py")), prefix])
        return f"user,model=virtio-net-pci,ipv6=off,restrict=on,guestfwd=tcp:{_PROXY}-cmd:{proxy}"

    def _start_tpm(self):
        (self.folder / "tpm").mkdir(exist_ok=True)
        (control := self.folder / "tpm.socket").unlink(missing_ok=True)
        self._start("swtpm", "socket", "--tpm2", "--tpmstate", "dir=tpm", "--ctrl", f"type=unixio,path={control}")
        wait_blocking("TPM", control.exists)
        emulator = ["-tpmdev", "emulator,id=tpm,chardev=tpm", "-device", "tpm-tis,tpmdev=tpm"]
        return ["-chardev", "socket,id=tpm,path=tpm.socket", *emulator]

    def _start(self, *command):
        process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], cwd=self.folder)
        self._running.callback(process.wait)
        self._running.callback(process.kill)

    def _connect(self, name):
        connection = self._running.enter_context(socket.socket(socket.AF_UNIX))
        wait_blocking(f"qemu's {name}", lambda: not connection.connect_ex(str(self.folder / name)))
        return _Lines(connection)

    def _ask_monitor(self, command, arguments=None):
        self._monitor.send(json.dumps({"execute": command, "arguments": arguments or {}}))
        while "return" not in (answer := json.loads(self._monitor.receive(PATIENCE_S))):
            assert "error" not in answer, answer
        return answer["return"]

    # The shell

    def wait_for_shell(self):
        wait_blocking("shell", lambda: self.attempt("true", 10), PATIENCE_S, not_ready=(TimeoutError,))

    def wait_for_other_boot(self, boot):
        """Wait until the machine has another boot ID."""

        def has_booted():
            return self.attempt("cat /proc/sys/kernel/random/boot_id", 10)[1] not in {"", boot}

        wait_blocking("reboot", has_booted, PATIENCE_S, not_ready=(TimeoutError,), pause_s=5)

    def attempt(self, script, seconds=PATIENCE_S):
        """Run a script as root, and return its exit code and output. Raises TimeoutError."""
        tag, deadline = secrets.token_hex(8), time.monotonic() + seconds
        self._shell.send(f"{tag} {base64.b64encode(script.encode()).decode()}")
        while True:
            _, found, answer = self._shell.receive(deadline - time.monotonic()).partition(f"{tag} ")
            if found:
                code, _, output = answer.partition(" ")
                return int(code), base64.b64decode(output).decode(errors="replace")

    def run(self, script):
        code, output = self.attempt(script)
        assert code == 0, f"{script}\n{output}"
        return output

    def until(self, script):
        """Wait until a script succeeds, and return its output."""
        return self.run(f"until {{ {script}; }} >/run/until.$$ 2>&1; do sleep 5; done; cat /run/until.$$")

    def command(self, words, *, user="", may_fail=False):
        """Run a command on the seeded node's data directory, and return its result. `user` is a prefix for it."""
        code, output = self.attempt(f"{user} lucid-node {words} --home {HOME} --json")
        assert may_fail or code == 0, output
        return next(json.loads(line) for line in reversed(output.splitlines()) if line.startswith("{"))


class _Lines:
    """A connection that carries lines. Unlike a socket's file, it can be used again after a timeout."""

    def __init__(self, connection):
        self._connection, self._received = connection, b""

    def send(self, line):
        self._connection.settimeout(PATIENCE_S)
        self._connection.sendall(f"{line}\n".encode())

    def receive(self, seconds):
        self._connection.settimeout(max(seconds, 0.001))
        while b"\n" not in self._received:
            part = self._connection.recv(1 << 16)
            assert part, "qemu has ended"
            self._received += part
        line, _, self._received = self._received.partition(b"\n")
        return line.decode()
