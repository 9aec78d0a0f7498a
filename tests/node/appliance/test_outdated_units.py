"""A unit that no longer fits is reported with the command that replaces it, and an installation replaces it."""

import os
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from node.appliance import access_units, firewall, service
from node.appliance import unit as units
from node.appliance.outdated_units import refresh_units
from node.backup_destinations import registry
from node.backup_destinations.destination import Destination
from node.exits import CommandError, UsageError
from node.health.check_system import boot
from node.home.data_directory import Home
from node.home.settings_file import settings_version
from node.web.settings.editing import prepare_edit
from tests.node.command_line import Typed

pytestmark = pytest.mark.component

SNOWFLAKE = "snowflake 192.0.2.3:80"


@pytest.fixture
def served(home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Home:
    """A data directory with both of its units."""
    monkeypatch.setattr(units, "EMPTIED", ())
    monkeypatch.setattr(service, "BOOTED", tmp_path / "no-systemd")
    monkeypatch.setattr(service, "run", Mock())
    monkeypatch.setattr(service, "UNIT", tmp_path / "node.service")
    monkeypatch.setattr(firewall, "UNIT", tmp_path / "firewall.service")
    monkeypatch.setattr(access_units, "ACCESS_UNIT", tmp_path / "access.service")
    monkeypatch.setattr(access_units, "refresh_desktop_units", Mock())
    node = service.describe_service(Home(home), "daemon", closed=True)
    service.UNIT.write_text(units.unit(node))
    access_units.ACCESS_UNIT.write_text(access_units.listener_unit(node))
    return Home(home)


def advice(home: Home) -> str:
    return "\n".join(f"{finding.code} {finding.message}" for finding in boot(home))


def make_outdated(file: Path) -> str:
    """Change a unit as in an earlier release, and return its previous text."""
    text = file.read_text()
    file.write_text(text.replace("RuntimeDirectoryPreserve=yes", "ProtectProc=invisible"))
    return text


def test_units_of_an_earlier_release_are_reported_and_replaced(served: Home) -> None:
    assert advice(served) == ""
    current = {file: make_outdated(file) for file in (service.UNIT, access_units.ACCESS_UNIT)}
    node, listener = advice(served).splitlines()
    assert node.endswith(f"run `sudo lucid-node service install --home {served.path}`")
    assert listener.endswith(f"run `sudo lucid-node access on --home {served.path}`")
    refresh_units()
    assert {file: file.read_text() for file in current} == current


def test_unit_is_kept_without_its_data_directory_or_if_it_runs_another_program(
    served: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_outdated(service.UNIT)
    outdated = service.UNIT.read_text()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "prefix", "/usr/lib/another")
        refresh_units()
    served.path.rename(served.path.with_name("unplugged"))
    with pytest.raises(CommandError):
        refresh_units()
    assert service.UNIT.read_text() == outdated


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"store_chunks_to": '/media/100% "large"/old'}, 'has not been given /media/100% "large"/old'),
        ({"timestamp_roots": "/run/user/7/roots.pem"}, "cannot read /run/user/7/roots.pem"),
        ({"tor_mode": "system", "tor_control": "/run/tor/control"}, "for other settings"),
    ],
)
def test_later_setting_is_reported_until_the_unit_has_it(served: Home, settings: dict[str, str], problem: str) -> None:
    served.write_settings(settings)
    assert problem in advice(served)
    refresh_units()
    assert advice(served) == ""


def test_every_path_that_the_unit_lacks_is_named(served: Home) -> None:
    served.write_settings({"store_chunks_to": "/media/large/old", "timestamp_roots": "/run/user/7/roots.pem"})
    assert "/media/large/old" in advice(served)
    assert "/run/user/7/roots.pem" in advice(served)


def test_users_removable_disks_and_paths_of_a_drop_in_need_no_new_unit(served: Home) -> None:
    served.write_settings({"backup_to": "/media/daemon/RED/lucid", "store_chunks_to": "/media/large/old"})
    (drop_ins := Path(f"{service.UNIT}.d")).mkdir()
    (drop_ins / "mine.conf").write_text("[Service]\nReadWritePaths=/srv -/media/large\n")
    assert advice(served) == ""


def test_backup_add_says_what_to_run(served: Home, typed: Typed, tmp_path: Path) -> None:
    code, _, said = typed("backup", "add", str(tmp_path / "disk"))
    assert code == 0
    assert f"sudo lucid-node service install --home {served.path}" in said


@pytest.mark.parametrize(
    ("location", "is_pinned"), [("/run/user/7/disk/lucid", True), ("/media/daemon/disk/lucid", False)]
)
def test_disks_that_take_turns_in_a_home_directory_are_reported(served: Home, location: str, is_pinned: bool) -> None:
    served.backups.mkdir(exist_ok=True)
    registry.save_destinations(served.backups, [Destination(name, name, [location]) for name in ("red", "blue")])
    assert advice(served).count("service.disk_pinned") == is_pinned


def test_web_ui_of_the_service_names_the_commands_for_what_it_is_denied(
    served: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    firewall.UNIT.touch()
    monkeypatch.setattr(os, "statvfs", lambda _path: SimpleNamespace(f_flag=os.ST_RDONLY))
    version = settings_version(served)
    prepare_edit(served, {"backup_to": "/media/daemon/RED/lucid", "tor_bridges": "192.0.2.3:80"}, version)
    with pytest.raises(UsageError, match=r"backup add '/srv/my disk'`, then run `sudo lucid-node service install"):
        prepare_edit(served, {"backup_to": "/srv/my disk"}, version)
    for changes in ({"store_chunks_to": "/var/tmp/old"}, {"tor_bridges": SNOWFLAKE}):
        with pytest.raises(UsageError, match=r"set it in config\.toml, then run `sudo lucid-node service install"):
            prepare_edit(served, changes, version)
    served.write_settings({"tor_bridges": SNOWFLAKE})
    assert "firewall blocks the DNS queries" in advice(served)
