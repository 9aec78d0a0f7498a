"""The `service` command without systemd, and how a unit is derived from the settings."""

from dataclasses import replace
from pathlib import Path

import pytest

from node.appliance import service
from node.appliance.unit import Reach, Service, unit
from node.cli import main
from node.exits import UsageError
from node.home.data_directory import Home
from tests.node.command_line import Typed

pytestmark = pytest.mark.component


@pytest.fixture
def unbooted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "BOOTED", tmp_path / "no-systemd")


@pytest.mark.parametrize("command", ["install", "status", "uninstall"])
@pytest.mark.usefixtures("unbooted")
def test_without_systemd_the_error_is_a_single_line(command: str, home: Path, typed: Typed) -> None:
    code, result, said = typed("service", command)
    assert (code, result["code"]) == (3, 3)
    assert len(said.splitlines()) == 1
    assert "this machine does not run systemd" in said


@pytest.mark.usefixtures("unbooted")
def test_unit_can_be_printed_without_systemd(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["service", "install", "--print", "--user", "daemon", "--home", "/srv/not-there-yet"]) == 0
    text = capsys.readouterr().out
    assert "\nUser=daemon\n" in text
    assert '"run" "--home" "/srv/not-there-yet" --passphrase-file %d/passphrase\n' in text
    assert text.endswith("[Install]\nWantedBy=multi-user.target\n")


def test_plaintext_keys_need_no_credential(home: Path) -> None:
    assert service.describe_service(Home(home), "root", closed=False).credential is None


def test_service_may_write_to_configured_paths(home: Path) -> None:
    (home / "config.toml").write_text('[backup]\nto = "/media/disk"\n[alerts]\nfile = "/srv/told/alerts.jsonl"\n')
    described = service.describe_service(Home(home), "root", closed=False)
    assert described.writes == (Path("/media/disk"), Path("/srv/told"))
    lines = unit(replace(described, home=Path("/srv/lucid"))).splitlines()
    assert {'ReadWritePaths="-/media/disk"', 'ReadWritePaths="-/srv/told"', 'ReadWritePaths="/srv/lucid"'} <= {*lines}


def test_service_can_access_offload_disk_and_user_key_files(home: Path) -> None:
    Home(home).write_settings({"store_chunks_to": "/media/large", "backup_keys_file": "/run/user/1000/bucket.keys"})
    lines = unit(
        replace(service.describe_service(Home(home), "root", closed=False), home=Path("/srv/lucid"))
    ).splitlines()
    assert {'ReadWritePaths="-/media/large"', 'BindReadOnlyPaths="-/run/user/1000/bucket.keys"'} <= {*lines}


SYSTEM_TOR = '\n[tor]\nmode = "system"\ncontrol = "/run/tor/control"'


@pytest.mark.parametrize(
    ("settings", "reach"),
    [
        ('[store]\nat = "mongodb://127.0.0.1:27017/lucid"' + SYSTEM_TOR, Reach.LOOPBACK),
        ('[store]\nchunks_to = "http://127.0.0.1:9000/old"' + SYSTEM_TOR, Reach.LOOPBACK),
        ('[backup]\nto = "http://localhost:9000/copies"' + SYSTEM_TOR, Reach.LOOPBACK),
        ('[backup]\nto = "https://localhost.example/copies"' + SYSTEM_TOR, Reach.NONE),
        ("", Reach.INTERNET),
        ('[tor]\nmode = "system"\ncontrol = "/run/tor/control"', Reach.NONE),
        ('[tor]\nmode = "system"\ncontrol = "/run/tor/control"\nsocks = "127.0.0.1:9050"', Reach.LOOPBACK),
        ('[tor]\nmode = "system"\ncontrol = "127.0.0.1:9051"', Reach.LOOPBACK),
        ('[web]\nlisten = "127.0.0.1:8080"\n[tor]\nmode = "system"\ncontrol = "/run/tor/control"', Reach.LOOPBACK),
        (
            '[alerts]\nwebhook = "http://localhost:9/"\n[tor]\nmode = "system"\ncontrol = "/run/tor/control"',
            Reach.LOOPBACK,
        ),
        ('[web]\nlisten = "unix:/srv/page"\n[tor]\nmode = "system"\ncontrol = "/run/tor/control"', Reach.NONE),
        (f'[tor]\nmode = "external"\nsocks = "/run/s"\nonion = "{"a" * 56}.onion:1"', Reach.NONE),
        (
            (
                '[network]\nlisten = "127.0.0.1:7"\n[tor]\nmode = "external"\nsocks = "/run/s"\nonion = '
                f'"{"a" * 56}.onion:1"'
            ),
            Reach.LOOPBACK,
        ),
    ],
)
def test_service_gets_only_the_network_access_it_needs(settings: str, reach: Reach, home: Path) -> None:
    (home / "config.toml").write_text(settings + "\n")
    assert service.reach(Home(home))[0] is reach


def test_unknown_user_is_reported(home: Path) -> None:
    with pytest.raises(UsageError, match="no user nobody-of-that-name"):
        service.account(Home(home), "nobody-of-that-name")


def test_served_data_directory_is_read_from_the_installed_unit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "UNIT", tmp_path / "unit")
    assert service.served_home() is None
    for path in (Path("/srv/lucid"), Path('/srv/100% "mine"/a\\b')):
        made = Service(path, "u", "u", ("/p",), (), Reach.LOOPBACK, None)
        service.UNIT.write_text(unit(made))
        assert service.served_home() == path
