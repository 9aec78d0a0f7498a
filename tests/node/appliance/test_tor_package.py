"""`install-tor` with the real apt, dpkg and gpg, in their own root directory, against signed local repositories."""

import getpass
import io
import json
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from email.utils import formatdate
from hashlib import sha256
from pathlib import Path

import pytest

from node.appliance import tor_package
from node.cli import main

pytestmark = [pytest.mark.component, pytest.mark.extended]
OLD, SUPPORTED, NEW = "0.4.8.10", "0.4.9.11", "0.4.9.14"


def output(*command: str | Path, data: bytes = b"") -> bytes:
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout


@dataclass(frozen=True)
class Signer:
    home: Path
    fingerprint: str

    def gpg(self, *words: str, data: bytes = b"") -> bytes:
        return output("gpg", "--homedir", self.home, "--batch", *words, data=data)


@pytest.fixture(scope="module")
def signers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Signer]]:
    """The keys of the Tor Project and of somebody else."""
    homes = [tmp_path_factory.mktemp("gpg") for _ in range(2)]
    made = []
    for home in homes:
        gpg = Signer(home, "").gpg
        status = gpg("--status-fd", "1", "--passphrase", "", "--quick-generate-key", "archive", "ed25519", "sign")
        made.append(Signer(home, status.decode().partition("KEY_CREATED P ")[2][:40]))
    yield made
    for home in homes:
        output("gpgconf", "--homedir", home, "--kill", "gpg-agent")


def publish(repository: Path, signer: Signer, packages: dict[str, str]) -> None:
    """Write a signed repository for Ubuntu 24.04, with packages by name and version."""
    index = ""
    for name, version in packages.items():
        tree = repository / f"{name}-{version}"
        (tree / "DEBIAN").mkdir(parents=True)
        (tree / "DEBIAN").chmod(0o755)
        control = f"Package: {name}\nVersion: {version}-1\nArchitecture: all\nMaintainer: a <a@b>\nDescription: test\n"
        (tree / "DEBIAN/control").write_text(control)
        if name == "tor":
            (tree / "usr/bin").mkdir(parents=True)
            (tree / "usr/bin/tor").write_text(f"#!/bin/sh\necho 'Tor version {version}.'\n")
            (tree / "usr/bin/tor").chmod(0o755)
        output("dpkg-deb", "-Znone", "--build", tree, f"{tree}.deb")
        data = Path(f"{tree}.deb").read_bytes()
        index += f"{control}Filename: {tree.name}.deb\nSize: {len(data)}\nSHA256: {sha256(data).hexdigest()}\n\n"
    architecture = output("dpkg", "--print-architecture").decode().strip()
    listing = f"main/binary-{architecture}/Packages"
    suite = repository / "dists/noble"
    (suite / listing).parent.mkdir(parents=True, exist_ok=True)
    (suite / listing).write_text(index)
    release = (
        f"Codename: noble\nDate: {formatdate(usegmt=True)}\nComponents: main\nArchitectures: {architecture}\n"
        f"SHA256:\n {sha256(index.encode()).hexdigest()} {len(index)} {listing}\n"
    )
    (suite / "InRelease").write_bytes(signer.gpg("--clearsign", data=release.encode()))


@dataclass(frozen=True)
class Machine:
    root: Path
    ubuntu: Path
    tor_project: Path
    calls: Path

    def configuration(self) -> dict[Path, bytes]:
        files = [*self.root.glob("etc/**/*"), *self.root.glob("usr/share/keyrings/*")]
        return {file: file.read_bytes() for file in files if file.is_file()}


@pytest.fixture
def machine(tmp_path: Path, signers: list[Signer], monkeypatch: pytest.MonkeyPatch) -> Machine:
    """Ubuntu 24.04 with its old tor. The PATH has neither this machine's tor nor its sudo or systemctl."""
    made = Machine(*(tmp_path / name for name in ("root", "ubuntu", "tor-project", "calls")))
    root = made.root
    for name in (
        "etc/apt/apt.conf.d",
        "etc/apt/sources.list.d",
        "etc/apt/preferences.d",
        "var/lib/dpkg",
        "var/log/apt",
    ):
        (root / name).mkdir(parents=True)
    for name in ("var/lib/apt/lists/partial", "var/cache/apt/archives/partial", "tools"):
        (root / name).mkdir(parents=True)
    (root / "var/lib/dpkg/status").touch()
    (root / "apt.conf").write_text(
        f'Dir "{root}/"; Dir::State::status "{root}/var/lib/dpkg/status"; APT::Sandbox::User "{getpass.getuser()}";\n'
        f'DPkg::Options {{ "--root={root}"; "--log={root}/dpkg.log"; "--force-not-root"; "--force-bad-path"; }};\n'
    )
    (root / "ubuntu.gpg").write_bytes(signers[1].gpg("--export"))
    (root / "etc/apt/sources.list").write_text(f"deb [signed-by={root}/ubuntu.gpg] file:{made.ubuntu} noble main\n")
    publish(made.ubuntu, signers[1], {"tor": OLD})
    publish(made.tor_project, signers[0], {"tor": NEW, tor_package.KEYRING_PACKAGE: "2025"})
    (made.tor_project / f"{signers[0].fingerprint}.asc").write_bytes(signers[0].gpg("--armor", "--export"))

    for program in Path("/usr/bin").iterdir():
        if program.name not in {"tor", "sudo", "systemctl"}:
            (root / "tools" / program.name).symlink_to(program)
    for name, body in {"sudo": '[ "$1" != -n ] || shift\nexec "$@"', "systemctl": ""}.items():
        (root / "tools" / name).write_text(f'#!/bin/sh\necho "{name} $*" >>"{made.calls}"\n{body}\n')
        (root / "tools" / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{root}/usr/bin:{root}/tools")
    monkeypatch.setenv("APT_CONFIG", str(root / "apt.conf"))
    monkeypatch.setattr(tor_package, "REPOSITORY", f"file:{made.tor_project}")
    monkeypatch.setattr(tor_package, "SIGNING_KEY", signers[0].fingerprint)
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: {"ID": "ubuntu", "VERSION_CODENAME": "noble"})
    monkeypatch.setattr(sys, "stdin", io.StringIO("y\n"))
    assert tor_package._apt_directory("Dir::Etc::sourceparts").is_relative_to(root)
    output("apt-get", "update")
    output("apt-get", "-y", "install", "tor")
    assert tor_package.installed_version() == OLD
    return made


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_tor_is_upgraded_from_the_tor_project_only_after_consent(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    before = machine.configuration()
    assert main(["install-tor"]) == 2  # a "y" on a pipe is not consent
    assert "[y/N]" not in capsys.readouterr().out
    monkeypatch.setattr(sys, "stdin", Terminal("\ny\n"))
    assert main(["install-tor"]) == 1
    assert (machine.configuration(), tor_package.installed_version()) == (before, OLD)

    assert main(["install-tor"]) == 0, capsys.readouterr().err
    assert tor_package.installed_version() == NEW
    assert tor_package.KEYRING_PACKAGE in (machine.root / "var/lib/dpkg/status").read_text()
    assert b'Origins-Pattern:: "origin=TorProject"' in output("apt-config", "dump")
    assert main(["install-tor", "--json"]) == 0
    assert json.loads(capsys.readouterr().out.splitlines()[-1])["changed"] is False


def test_supported_tor_is_a_fallback_and_is_upgraded_with_consent(machine, signers, capsys):
    publish(machine.ubuntu, signers[1], {"tor": SUPPORTED})
    shutil.rmtree(machine.root / "var/lib/apt/lists")
    before = machine.configuration()
    unreachable = machine.tor_project.rename(machine.root / "unreachable")
    for words, code in ((["--yes"], 0), ([], 0), (["--yes"], 3)):
        assert main(["install-tor", *words]) == code
        assert ("upgrade to 0.4.9.14 or newer" in capsys.readouterr().err) == (code == 0)
        assert (machine.configuration(), tor_package.installed_version()) == (before, SUPPORTED)
    unreachable.rename(machine.tor_project)
    assert main(["install-tor", "--yes"]) == 0
    assert tor_package.installed_version() == NEW


def test_distribution_is_preferred_and_a_new_service_stays_off(
    machine: Machine, signers: list[Signer], monkeypatch: pytest.MonkeyPatch
) -> None:
    output("apt-get", "-y", "remove", "tor")
    publish(machine.ubuntu, signers[1], {"tor": NEW})
    shutil.rmtree(machine.root / "var/lib/apt/lists")  # apt would take a list from the same second as unchanged
    before = machine.configuration()
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert main(["install-tor", "--yes"]) == 0
    assert (machine.configuration(), tor_package.installed_version()) == (before, NEW)
    calls = machine.calls.read_text().splitlines()
    assert all(call.startswith("sudo -n ") for call in calls if call.startswith("sudo"))
    assert [call.split()[2] for call in calls if call.startswith("systemctl")] == ["mask", "unmask", "disable"]


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("other key", "is not the Tor Project's signing key"),
        ("extra key", "is not signed"),
        ("unreachable", "tor was not installed"),
        ("outdated", "offers only tor 0.4.9.1 for noble"),
    ],
)
def test_bad_repository_leaves_the_machine_unchanged(
    machine: Machine, signers: list[Signer], capsys: pytest.CaptureFixture[str], fault: str, message: str
) -> None:
    genuine, other = signers
    key = machine.tor_project / f"{genuine.fingerprint}.asc"
    if fault == "unreachable":
        shutil.rmtree(machine.tor_project / "dists")
    elif fault == "outdated":
        publish(machine.tor_project, genuine, {"tor": "0.4.9.1"})
    else:
        publish(machine.tor_project, other, {"tor": "0.5.0.0"})
        key.write_bytes((key.read_bytes() if fault == "extra key" else b"") + other.gpg("--armor", "--export"))
    before = machine.configuration()
    assert main(["install-tor", "--yes"]) == 3
    assert message in capsys.readouterr().err
    assert (machine.configuration(), tor_package.installed_version()) == (before, OLD)
