"""`install-tor` with the real apt, dpkg and gpg, in their own root directory, against signed local repositories."""

import io
import json
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.appliance import tor_package
from node.cli import main
from tests.node.appliance.apt_machine import (
    NEW,
    OLD,
    SUPPORTED,
    Machine,
    Signer,
    new_signer,
    output,
    publish,
    ubuntu_machine,
)

pytestmark = [pytest.mark.component, pytest.mark.extended]


@pytest.fixture(scope="module")
def signers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Signer]]:
    """The keys of the Tor Project and of somebody else."""
    homes = [tmp_path_factory.mktemp("gpg") for _ in range(2)]
    yield [*map(new_signer, homes)]
    for home in homes:
        output("gpgconf", "--homedir", home, "--kill", "gpg-agent")


@pytest.fixture
def machine(tmp_path: Path, signers: list[Signer], monkeypatch: pytest.MonkeyPatch) -> Machine:
    return ubuntu_machine(tmp_path, signers, monkeypatch)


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
