"""The first-boot script, run by a real shell with the real program under a temporary root. apt, gpg and systemd are
stubs.
"""

import re
import shlex
import shutil
import subprocess
import sys
from base64 import b64decode
from pathlib import Path

import pytest

from node.access.devices import load_record
from node.appliance import recovery
from node.health.check_home import vault
from node.home.data_directory import Home
from node.wallet.sign_in_factors import is_passphrase
from tests.node.appliance.seeds import read
from tests.node.command_line import Typed

pytestmark = pytest.mark.component

REAL = ("base32", "cat", "cp", "cut", "head", "install", "mkdir", "mktemp", "mv", "rm", "sed", "sha256sum", "touch")
DESKTOP = ("useradd", "Xvfb", "bwrap", "openbox", "xterm")
STAND_IN = """\
#!/bin/sh
echo "${{0##*/}} $*" >>{root}/calls
[ ! -s {root}/failing ] || case "${{0##*/}} $*" in *"$(cat {root}/failing)"*) exit 100 ;; esac
case "${{0##*/}} $*" in
    "gpg --batch --export"*) [ -e {root}/wrong-key ] || echo key ;;
    "lucid-node access on"*) set -- "$@" --no-service ;;
    "lucid-node access add"*) for word; do  # the account exists only on the Pi
        shift; case $word in --account | lucid-desktop) ;; *) set -- "$@" "$word" ;; esac
    done ;;
esac
case "${{0##*/}} $*" in
    "lucid-node service"*) ;;
    lucid-node*) exec {python} -P -m node "$@" ;;
esac
"""


class Machine:
    """A root directory with a seeded card. The script finds only the tools that are put here, so it cannot change this
    machine.
    """

    def __init__(self, root: Path, seed: Path) -> None:
        self.root, self.card = root, root / "boot/firmware"
        self.home, self.passphrase = root / "var/lib/lucid-node/home", root / "etc/lucid-node.passphrase"
        folders = "bin etc/apt/apt.conf.d etc/apt/sources.list.d usr/share/keyrings var/cache/apt var/lib/lucid-node"
        for folder in folders.split():
            (root / folder).mkdir(parents=True)
        (root / "etc/os-release").write_text("ID=ubuntu\nVERSION_CODENAME=noble\n")
        for name in REAL:
            (root / "bin" / name).symlink_to(str(shutil.which(name)))
        for name in ("apt-get", "curl", "dpkg", "gpg", "id", "lucid-node", "sync", "systemctl", *DESKTOP):
            (root / "bin" / name).write_text(STAND_IN.format(root=root, python=shlex.quote(sys.executable)))
            (root / "bin" / name).chmod(0o755)
        (python := root / "usr/lib/lucid-node/bin/python").parent.mkdir(parents=True)
        python.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$@"\n')
        python.chmod(0o755)
        self.insert(seed)

    def insert(self, seed: Path) -> None:
        """Copy a seed to the card, and write its files as cloud-init does."""
        root = self.root
        shutil.copytree(seed, self.card, dirs_exist_ok=True)
        for file in read((seed / "user-data").read_text())["write_files"]:
            path = root / file["path"].lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(b64decode(file["content"]))
        script = (root / "usr/local/sbin/lucid-setup").read_text()
        self.script = re.sub(r"(?<![\w}/\"])/(boot|etc|opt|root|run|usr|var)\b", rf"{root}/\1", script)

    def boot(self, failing: str = "") -> tuple[int, str, list[str]]:
        """Run the script once, failing the calls that contain `failing`. Return its exit code, output and calls."""
        (self.root / "failing").write_text(failing)
        (self.root / "calls").write_text("")
        environment = {"PATH": str(self.root / "bin"), "TMPDIR": str(self.root)}
        done = subprocess.run(
            ["/bin/sh", "-c", self.script], env=environment, capture_output=True, text=True, check=False
        )
        return done.returncode, done.stdout + done.stderr, (self.root / "calls").read_text().splitlines()

    def is_waiting(self) -> bool:
        code, said, calls = self.boot()
        return code == 1 and "save its recovery kit" in said and not any("lucid-node service" in call for call in calls)


@pytest.fixture
def machine(required_options: dict[str, str], typed: Typed, tmp_path: Path) -> Machine:
    assert (
        typed("image", "seed", tmp_path / "seed", *(word for pair in required_options.items() for word in pair))[0] == 0
    )
    return Machine(tmp_path / "pi", tmp_path / "seed")


@pytest.mark.parametrize(
    "lost", [("version", "config.toml", "node-id", "since"), ("node-id",)], ids=["init of 0.6.0", "its completion"]
)
def test_directory_that_a_power_cut_left_half_created_is_completed(lost: tuple[str, ...], machine: Machine) -> None:
    assert machine.boot(failing="keys export")[0] == 100
    before = {name: (machine.home / name).read_bytes() for name in ("vault", "version", "node-id")}
    for name in lost:
        (machine.home / name).write_bytes(b"")
    assert machine.is_waiting()
    assert {name: (machine.home / name).read_bytes() for name in before} == before
    assert 'mode = "system"' in (machine.home / "config.toml").read_text()


def test_recovery_kit_is_mandatory_and_restores_everything_after_card_loss(
    machine: Machine, typed: Typed, tmp_path: Path
) -> None:
    assert machine.is_waiting()
    (kit,) = machine.card.glob("lucid-recovery-*")
    (receipt,) = kit.glob("lucid-receipt-*")
    shutil.rmtree(kit)
    assert machine.is_waiting(), "the kit was deleted instead of moved"
    shutil.copy(receipt, machine.card)
    assert machine.is_waiting(), "the kit has not left the card"
    saved = Path(shutil.move(kit, tmp_path / "safe"))
    code, said, calls = machine.boot()
    assert (code, said) == (0, "This Lucid node runs.\n")
    assert calls[-2:] == ["systemctl start lucid-node", "systemctl disable lucid-setup"]
    assert (machine.root / recovery.SAVED.relative_to("/")).exists()
    config = Home(machine.home).config()
    assert (config.tor_mode, config.tor_control) == ("system", "/run/tor/control")

    on_pi = ("--home", machine.home, "--passphrase-file", machine.passphrase)
    (tmp_path / "input").write_bytes(b"a recording")
    session = typed(*on_pi, "record", "--input", tmp_path / "input")[1]["session"]
    identity = typed(*on_pi, "keys", "show")[1]["identity"]
    (tmp_path / "backup").mkdir()
    assert typed(*on_pi, "backup", "--to", tmp_path / "backup", "--chunks")[0] == 0
    shutil.rmtree(machine.root)

    opens = ("--passphrase-file", saved / "passphrase.txt")
    assert typed(*opens, "backup", "restore", tmp_path / "new", "--to", tmp_path / "backup")[0] == 0
    assert typed(*opens, "--home", tmp_path / "new", "play", session, "--out", tmp_path / "played")[0] == 0
    assert (tmp_path / "played").read_bytes() == b"a recording"
    assert typed(*opens, "keys", "import", saved / "keys.backup")[1]["identity"] == identity
    assert typed("network", "join", saved / "lucid.network")[0] == 0


def test_access_starts_once_the_kit_with_its_link_has_left_the_card(
    required_options: dict[str, str], typed: Typed, tmp_path: Path
) -> None:
    seed = ("image", "seed", tmp_path / "seed", "--package", required_options["--package"])
    assert [typed(*seed, *words)[0] for words in ((), ("--access-totp",), ("--access=-Ann's {pc}",))] == [2, 2, 0]
    machine = Machine(tmp_path / "pi", tmp_path / "seed")
    home = Home(machine.home)

    def take_kit(to: str) -> str:
        (kit,) = machine.card.glob("lucid-recovery-*")
        shutil.copy(*kit.glob("lucid-receipt-*"), machine.card)
        return Path(shutil.move(kit, tmp_path / to), "access.txt").read_text()

    (machine.root / "bin/sed").rename(machine.root / "sed")
    cut_power = f'#!/bin/sh\ncase "$*" in *access.txt) exit 100 ;; esac\nexec {machine.root}/sed "$@"\n'
    (machine.root / "bin/sed").write_text(cut_power)
    (machine.root / "bin/sed").chmod(0o755)
    code, _, calls = machine.boot(failing="id lucid-desktop")
    assert (code, "--account lucid-desktop" in calls[-1], calls[-3].split()[0]) == (100, True, "useradd")
    assert {"xvfb", "openbox", "xterm"} <= {*next(call for call in calls if " install " in call).split()}
    (machine.root / "sed").rename(machine.root / "bin/sed")
    assert machine.is_waiting()
    assert not home.access_on.exists()
    text = take_kit("safe")
    assert machine.boot(failing="access on")[0] == 100
    code, said, _ = machine.boot()
    password = text.partition("shown only now: ")[2].split()[0]
    assert (code, home.access_on.exists(), home.network.exists(), "is off" in text) == (0, True, False, False)
    record = load_record(home)
    assert record is not None
    (device,) = record.devices
    assert (device.name, record.link(device).text() in text) == ("-Ann's {pc}", True)
    assert is_passphrase(device.credential, password.encode())
    files = [path for folder in ("boot", "etc", "var") for path in (machine.root / folder).rglob("*") if path.is_file()]
    assert password not in said
    assert [path for path in files if password.encode() in path.read_bytes()] == []

    assert typed(*seed, "--access", "phone", "--access-totp")[0] == 0
    machine.insert(tmp_path / "seed")
    assert machine.is_waiting(), "the receipt of the earlier kit is still on the card"
    record = load_record(home)
    assert record is not None
    assert record.find("phone").credential in take_kit("second")


def test_packages_are_installed_only_from_complete_lists_and_stay_up_to_date(machine: Machine) -> None:
    (machine.root / "wrong-key").touch()
    code, said, calls = machine.boot()
    assert (code, "not the Tor Project's signing key" in said, calls[-1].split()[0]) == (1, True, "gpg")
    (machine.root / "wrong-key").unlink()
    code, _, calls = machine.boot(failing="update")
    assert (code, calls[-1].split()[-2:]) == (100, ["APT::Update::Error-Mode=any", "update"])
    assert machine.boot(failing=" install ")[0] == 100
    _, _, calls = machine.boot(failing="systemctl")
    configure, _, install = (call for call in calls if call.startswith(("dpkg", "apt-get")))
    assert configure.endswith("--configure -a")
    assert {"tor", "deb.torproject.org-keyring", "unattended-upgrades"} <= set(install.split())
    assert machine.boot(failing="systemctl")[2] == ["systemctl enable tor"], "nothing is installed twice"
    assert "/deb.torproject.org-keyring.gpg]" in (machine.root / "etc/apt/sources.list.d/tor.list").read_text()
    settings = ["apt-config", "-c", machine.root / "etc/apt/apt.conf.d/52lucid-node", "dump"]
    dumped = subprocess.run(settings, capture_output=True, text=True, check=True).stdout.splitlines()
    assert 'Unattended-Upgrade::Origins-Pattern:: "origin=TorProject";' in dumped
    assert 'APT::Periodic::Unattended-Upgrade "1";' in dumped


def test_export_never_silently_uses_a_passphrase_stored_only_locally(
    typed: Typed, passphrase: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recovery, "GENERATED", passphrase)
    monkeypatch.setattr(recovery, "SAVED", tmp_path / "saved")
    opens, home = ("--passphrase-file", passphrase), Home(tmp_path / "home")
    assert typed(*opens, "init")[0] == 0
    assert [finding.code for finding in vault(home)] == ["vault.unsaved"]
    code, _, said = typed(*opens, "keys", "export", "--out", tmp_path / "keys")
    assert (code, "exists only on this machine" in said, (tmp_path / "keys").exists()) == (2, True, False)
    (tmp_path / "saved").touch()
    assert list(vault(home)) == []
    code, _, said = typed(*opens, "keys", "export", "--out", tmp_path / "keys")
    assert (code, f"encrypted with the passphrase in {passphrase}" in said) == (0, True)
