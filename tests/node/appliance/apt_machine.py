"""The real apt and dpkg in a directory of their own, with signed local repositories."""

import getpass
import io
import platform
import subprocess
import sys
from dataclasses import dataclass
from email.utils import formatdate
from hashlib import sha256
from pathlib import Path

import pytest

from node.appliance import tor_package

OLD, SUPPORTED, NEW = "0.4.8.10", "0.4.9.11", "0.4.9.14"


def output(*command: str | Path, data: bytes = b"") -> bytes:
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout


@dataclass(frozen=True)
class Signer:
    home: Path
    fingerprint: str

    def gpg(self, *words: str, data: bytes = b"") -> bytes:
        return output("gpg", "--homedir", self.home, "--batch", *words, data=data)


def new_signer(home: Path) -> Signer:
    gpg = Signer(home, "").gpg
    status = gpg("--status-fd", "1", "--passphrase", "", "--quick-generate-key", "archive", "ed25519", "sign")
    return Signer(home, status.decode().partition("KEY_CREATED P ")[2][:40])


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


def ubuntu_machine(tmp_path: Path, signers: list[Signer], monkeypatch: pytest.MonkeyPatch) -> Machine:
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
