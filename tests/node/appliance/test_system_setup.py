"""What the service sets up beside its unit. tests/system/test_whole_machine.py has the real counterparts."""

import base64
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.appliance import recovery, service, tor_account
from node.appliance import unit as units
from node.appliance.installed_versions import Versions
from node.appliance.outdated_units import check_tpm_binding, check_units
from node.exits import UnavailableError
from node.health.check_system import disk
from node.home import mounts
from node.home.data_directory import Home
from node.updates.systemd_units import refresh_node_units

pytestmark = pytest.mark.component

HOST_KEY, HOST_AND_TPM = "5a1c6a86df9d4096b1d5a65e0862f19a", "93a894094874449090caf2fc93cab553"


@pytest.fixture
def served(home, tmp_path, monkeypatch):
    monkeypatch.setattr(units, "EMPTIED", ())
    monkeypatch.setattr(service, "run", Mock())
    monkeypatch.setattr(service, "UNIT", tmp_path / "node.service")
    monkeypatch.setattr(service, "SEALED", tmp_path / "credentials" / "node.passphrase")
    monkeypatch.setattr(recovery, "GENERATED", tmp_path / "generated")
    monkeypatch.setattr(mounts, "FSTAB", tmp_path / "fstab")
    service.UNIT.write_text(units.unit(service.describe_service(Home(home), "daemon", closed=True)))
    return Home(home)


def seal(home, kind):
    service.run.reset_mock()
    service.run.return_value = base64.encodebytes(bytes.fromhex(kind) + bytes(99)).decode()
    service.seal_credential(service.SEALED, b"phrase", home)
    return service.run.call_args_list[0].args


def test_passphrase_is_bound_to_the_tpm_by_choice_or_not_stored(served):
    assert "--with-key=host" in seal(served, HOST_KEY)
    assert not [*check_tpm_binding(served)]
    served.tpm.touch()
    unbound = service.SEALED.read_text()
    with pytest.raises(UnavailableError, match="did not bind"):
        seal(served, HOST_KEY)
    assert service.SEALED.read_text() == unbound
    (finding,) = check_tpm_binding(served)
    assert finding.message.endswith(f"`sudo lucid-node service install --home {served.path}`")
    assert {"--with-key=host+tpm2", "--tpm2-pcrs=7"} <= {*seal(served, HOST_AND_TPM)}
    assert not [*check_tpm_binding(served)]
    service.SEALED.unlink()  # as unreadable as it is for the node's user
    assert not [*check_tpm_binding(served)]
    recovery.GENERATED.touch()
    assert ["shred" in finding.message for finding in check_tpm_binding(served)] == [True]


def test_disks_are_mounted_when_plugged_in(served, tmp_path):
    mounts.FSTAB.write_text(
        "LABEL=My\\040disk /mnt/usb-1 ext4 nofail\nUUID=1 /mnt/other ext4 nofail\n/dev/sdc1 /mnt/hand ext4 noauto\n"
    )
    served.write_settings({"replicas_at": "/mnt/usb-1/lucid", "backup_to": "/mnt/hand/lucid"})
    assert "plugged in again" in next(check_units(served)).message
    service.prepare_system(service.describe_service(served, "daemon", closed=True))
    (drop_in,) = tmp_path.glob("*.device.d/*")
    assert drop_in.parent.name == r"dev-disk-by\x2dlabel-My\x5cx20disk.device.d"  # as systemd-escape prints it
    assert drop_in.read_text().endswith("Wants=mnt-usb\\x2d1.mount\n")
    assert "plugged in again" not in next(check_units(served)).message
    service.prepare_system(None)
    assert not [*tmp_path.glob("*.device.d")]


def test_doctor_tries_the_replica_directory_of_a_stopped_node(served, tmp_path):
    served.write_settings({"replicas_at": str(tmp_path / "usb")})
    assert "replicas.disk" in {finding.code for finding in disk(served)}
    (tmp_path / "usb").mkdir()
    assert "replicas.disk" not in {finding.code for finding in disk(served)}


def test_start_does_not_wait_for_an_automounted_disk(served):
    served.write_settings({"backup_to": "/mnt/spare/lucid"})
    for options, waits in (("nofail", True), ("nofail,x-systemd.automount", False)):
        mounts.FSTAB.write_text(f"LABEL=spare /mnt/spare ext4 {options}\n")
        text = units.unit(service.describe_service(served, "daemon", closed=True))
        assert ("mnt-spare.mount" in text, 'Paths="-/mnt/spare"' in text) == (waits, waits)
        assert ('ReadWritePaths="-/mnt"' in text) != waits


def test_rule_for_tor_comes_and_goes_beside_the_administrators(served, tmp_path, monkeypatch):
    monkeypatch.setattr("subprocess.run", reload := Mock(return_value=Mock(returncode=0)))
    monkeypatch.setattr(service, "UNIT", tmp_path / "systemd/system/node.service")
    (tmp_path / "apparmor.d/local").mkdir(parents=True)
    (tmp_path / "apparmor.d/system_tor").touch()
    (local := tmp_path / "apparmor.d/local/system_tor").write_text("/srv/onion/** r,")
    node = replace(service.describe_service(served, "daemon", closed=True), tor_group="debian-tor")
    for _ in range(2):
        service.prepare_system(node)
    assert [line.split()[0] for line in local.read_text().splitlines()] == [
        "/srv/onion/**",
        "/run/lucid-node-tor/*.socket",
    ]
    assert '--mode=2710 --owner="daemon" --group="debian-tor" /run/lucid-node-tor\n' in units.unit(node)
    service.prepare_system(None)
    assert (local.read_text(), reload.call_count) == ("/srv/onion/** r,\n", 3)


def test_profile_that_does_not_load_is_reported_each_time_if_it_confines_tor(tmp_path, monkeypatch):
    monkeypatch.setattr("subprocess.run", Mock(return_value=Mock(returncode=1, stderr=b"syntax error in line 3\n")))
    monkeypatch.setattr(tor_account, "_LOADED", loaded := tmp_path / "profiles")
    (tmp_path / "apparmor.d").mkdir()
    (tmp_path / "apparmor.d/system_tor").touch()
    tor_account.set_apparmor_rule(tmp_path, is_wanted=True)
    loaded.write_text("system_tor (enforce)\n")
    for _ in range(2):
        with pytest.raises(UnavailableError, match=r"system_tor does not load \(syntax error in line 3\)"):
            tor_account.set_apparmor_rule(tmp_path, is_wanted=True)
    tor_account.set_apparmor_rule(tmp_path, is_wanted=False)


def test_group_of_a_stopped_tor_is_kept(monkeypatch):
    monkeypatch.setattr(tor_account, "_ACCOUNTS", ("nobody-has-this-name", "daemon"))
    assert tor_account.socket_group(Path("/run/tor/absent")) == "daemon"
    assert tor_account.socket_group(Path("/srv/absent")) == ""


def test_updater_refreshes_the_units_once_for_each_version(served, tmp_path):
    def run(program, *words):
        calls.append(program)
        if program == "systemd-run":
            assert f"{versions.current}/bin/python" in words
            service.UNIT.write_text("new")

    (tmp_path / "opt").mkdir()
    versions, calls = Versions(tmp_path / "opt"), []
    service.run.side_effect = run
    for version in ("0.8.0", "0.8.0", "0.8.1"):
        versions.point(versions.current, version)
        refresh_node_units(versions, served)
    assert calls == ["systemd-run", "systemctl", "systemd-run"]
