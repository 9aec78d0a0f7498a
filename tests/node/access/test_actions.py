"""The owner's commands, without a listener."""

import json
import os
import pwd
import re
import socket
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from consensus.records import pack, unpack
from node.access.desktops.login_desktop import find_login
from node.access.devices import LOST_ACCESS_RECORD, AccessRecord, load_record
from node.access.machine.diagnosis import check_unattended_access
from node.access.managing import actions
from node.admin_log.files import LogFiles
from node.appliance import access_units, service
from node.appliance.installed_versions import Versions
from node.cli import main, parser
from node.commands.invocation import Invocation
from node.control.client import short_socket_path
from node.sharing.guest.machines import MachinesFile, find_machine
from node.sharing.links.link import DeviceLink, read_link
from tests.node.access.machine import add

pytestmark = pytest.mark.component


def test_devices_are_added_listed_renamed_and_revoked(owner_home, run):
    added = run("access", "add", "Büro PC", "--totp", "--level", "full", "--lasts", "2 days")
    assert read_link(f"<{added['link'].replace('#', '%23')}>.") == load_record(owner_home).link(
        load_record(owner_home).devices[0]
    )
    assert added["otpauth"].startswith("otpauth://totp/Lucid:B%C3%BCro%20PC@")
    assert f"?secret={added['totp_secret']}&" in added["otpauth"]
    run("access", "rename", "bu\u0308ro pc", "office")
    assert run("access", "link", "office")["link"] == added["link"]
    listing = run("access")
    (row,) = listing["devices"]
    assert (row["name"], row["state"], row["factor"], row["last_used"]) == ("office", "active", "totp", None)
    assert (row["expires"] - row["added"], len(row["rights"])) == (2 * 86_400_000, 6)
    assert (listing["on"], listing["running"]) == (True, False)
    assert "choose from office" in run("access", "revoke", "offce", code=3)["error"]
    other = run("access", "add", "phone")
    revoked = run("access", "revoke", "office", "--new-address")
    (new,) = revoked["links"]
    assert revoked["address"] != listing["address"]
    assert new["link"] == other["link"].replace(listing["address"], revoked["address"])
    log = "".join(file.read_text() for file in LogFiles(owner_home.admin_log).segments())
    assert "access revoke" in log
    assert not [secret for secret in (added["totp_secret"], other["password"], other["link"][-52:]) if secret in log]


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["LAPTOP"], 2, "already called"),
        (["x", "--lasts", "30"], 2, "add a unit"),
        (["x", "--allow", "sound"], 2, "has no sound"),
        (["x", "--account", "no-such-user"], 2, "there is no account"),
        (["x", "--account", "root"], 2, "can read the keys"),
        (["x", "--desktop", "login", "--no-sandbox"], 2, "concern a virtual desktop"),
        (["x", "--start", "no-such-desktop --fast"], 3, "no-such-desktop is not installed"),
        (["x", "--start", "xterm -e 'sh"], 2, "quotation marks"),
        (["x", "--password-file", "short"], 2, "too short"),
        (["x", "--password-file", "long"], 2, "too long"),
        (["x", "--policy", "policy", "--allow", "paste"], 2, "never allows paste"),
    ],
)
def test_device_that_could_not_work_is_refused(owner_home, run, tmp_path, monkeypatch, words, code, message):
    monkeypatch.chdir(tmp_path)
    Path("short").write_text("abc\n")
    Path("long").write_text("a" * (actions.PASSWORD_CHARACTERS_MAX + 1))
    Path("policy").write_text('[rights]\nmay = "mouse"\n')
    add(owner_home)
    before = owner_home.access.read_bytes()
    assert message in run("access", "add", *words, code=code)["error"]
    assert owner_home.access.read_bytes() == before


def test_number_of_devices_is_limited(owner_home, run):
    for number in range(actions.DEVICES_MAX):
        add(owner_home, f"device {number}", totp=True)
    assert "revoke one first" in run("access", "add", "more", code=1)["error"]
    assert len(run("access")["devices"]) == actions.DEVICES_MAX


def test_turning_on_without_systemd_changes_nothing(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(service, "BOOTED", tmp_path / "absent")
    assert main(["--home", str(tmp_path / "new"), "access", "on", "laptop"]) == 3
    assert "--no-service" in capsys.readouterr().err
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize("command", ["access on", "access add laptop", "service install"])
def test_service_installed_with_sudo_gets_the_users_data_directory(command, tmp_path, monkeypatch):
    def chosen(words):
        return Invocation(program, words.split()).find_home().path

    program, of_root, of_ann = parser(), tmp_path / "root/.lucid", tmp_path / "ann/.lucid"
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(pwd, "getpwnam", lambda name: SimpleNamespace(pw_dir=tmp_path / name))
    monkeypatch.setenv("HOME", str(of_root.parent))
    monkeypatch.setenv("SUDO_USER", "ann")
    monkeypatch.setenv("LUCID_HOME", "/from-variable")
    of_ann.mkdir(parents=True)
    assert chosen(command) == Path("/from-variable")
    monkeypatch.delenv("LUCID_HOME")
    assert chosen(command) == of_ann
    assert chosen(f"{command} --home /from-option") == Path("/from-option")
    assert chosen("init") == of_root
    monkeypatch.setenv("SUDO_USER", "bob")
    assert chosen(command) == of_root
    monkeypatch.setenv("SUDO_USER", "ann")
    of_root.mkdir(parents=True)
    assert chosen(command) == of_root


def test_restore_keeps_the_address_and_suspends_every_device(owner_home, run, tmp_path, capsys):
    kept, revoked = add(owner_home, "kept"), add(owner_home, "revoked later")
    (owner_home.access_desktops / "files").mkdir(parents=True)
    (owner_home.access_desktops / "files" / "own").write_text("a guest's file")
    (tmp_path / "backup").mkdir()
    run("backup", "--to", tmp_path / "backup", "--init")
    run("access", "revoke", "revoked later")
    restored = tmp_path / "restored"
    (tmp_path / "phrase").write_text("correct horse battery\n")
    secret = "--passphrase-file", tmp_path / "phrase"
    run("keys", "export", "--out", tmp_path / "keys", "--export-passphrase-file", secret[1])
    restore = "backup", "restore", restored, "--from", tmp_path / "backup", "--keys", tmp_path / "keys", *secret
    for words in (("--home", owner_home.path, *restore), ("--home", restored, "access")):
        assert main([*map(str, words)]) == 0
        assert "Unattended access is off" in capsys.readouterr().out

    def there(*words):
        capsys.readouterr()
        main(["--home", str(restored), "--json", *words])
        return json.loads(capsys.readouterr().out.splitlines()[-1])

    listing = there("access")
    assert (listing["on"], listing["address"]) == (False, kept.link.address)
    assert [row["state"] for row in listing["devices"]] == ["suspended"] * 2
    assert not (restored / "access.local").exists()
    main(["--home", str(restored), "access", "confirm", "kept"])
    assert "Unattended access is off" in capsys.readouterr().out
    there("access", "on", "--no-service")
    assert {row["name"]: row["state"] for row in there("access")["devices"]} == {
        "kept": "active",
        revoked.device.name: "suspended",
    }
    main(["--home", str(restored), "access", "address", "--new", "--yes"])
    (warning,) = capsys.readouterr().err.splitlines()
    assert "“revoked later” is refused at present (suspended)" in warning
    codes = {finding["code"] for finding in there("doctor", "--offline")["findings"]}
    assert {"access.suspended", "access.stopped", "access.not_at_boot", "access.unreported"} <= codes


@pytest.mark.parametrize("is_lost", [False, True])
def test_advice_for_a_damaged_record_revives_no_replaced_password(owner_home, run, is_lost):
    add(owner_home, "laptop")
    earlier = owner_home.access.read_bytes()
    run("access", "change", "laptop", "--totp")
    owner_home.access.write_bytes(b"damage")
    if is_lost:
        owner_home.access.unlink()

    def advice(word):
        return [
            finding.message
            for finding in check_unattended_access(owner_home, is_offline=True)
            if word in finding.message
        ]

    messages = [*advice("backup"), *LOST_ACCESS_RECORD.find(owner_home)]
    (command,) = {re.search("restore a backup[^`]*`([^`]+)`", message)[1] for message in messages}
    subprocess.run(["sh", "-c", command], check=True)
    owner_home.access.write_bytes(earlier)
    assert [(row["factor"], row["state"]) for row in run("access")["devices"]] == [("password", "suspended")]
    assert "later change of a password" in advice("suspended")[0]
    run("access", "change", "laptop", "--totp")
    run("access", "confirm", "laptop")
    assert [(row["factor"], row["state"]) for row in run("access")["devices"]] == [("totp", "active")]


def test_damaged_record_is_reported_and_access_can_still_be_turned_off(owner_home, run):
    owner_home.access.write_bytes(owner_home.access.read_bytes()[:-3])
    assert "is damaged" in run("access", "add", "laptop", code=3)["error"]
    run("access", "off")
    assert not owner_home.access_on.exists()


def test_machines_are_saved_with_their_client_key(owner_home, run):
    add(owner_home)
    (link,) = run("access", "address", "--client-auth", "on", "--yes")["links"]
    run("machines", "add", "Server", link["link"], "--client-key", link["client_key"].lower())
    record = load_record(owner_home)
    assert find_machine(owner_home, "server").link == record.link(record.devices[0])
    assert isinstance(find_machine(owner_home, "server").link, DeviceLink)
    assert "52 letters" in run("machines", "add", "x", link["link"], "--client-key", "1" * 52, code=2)["error"]
    assert "one session" in run("machines", "add", "x", link["link"].replace("/access", "/"), code=2)["error"]
    assert "choose from Server" in run("connect", "sever", code=2)["error"]
    run("machines", "remove", "SERVER")
    assert run("machines") == {"machines": []}


def test_stored_formats_match_their_golden_vector():
    vector = json.loads((Path(__file__).parents[2] / "vectors" / "access_v1.json").read_text())
    for kind, name in ((AccessRecord, "access"), (MachinesFile, "machines")):
        assert pack(unpack(kind, bytes.fromhex(vector[name]))).hex() == vector[name]
    record = unpack(AccessRecord, bytes.fromhex(vector["access"]))
    assert record.link(record.devices[0]).text() == vector["link"]


def test_unit_quotes_the_data_directory_and_keeps_the_passphrase_off_the_command_line(owner_home):
    node = service.describe_service(owner_home, None, closed=True)
    text = access_units.listener_unit(node)
    assert f'"access" "serve" "--home" "{owner_home.path}" --passphrase-file %d/passphrase' in text
    assert f"LoadCredentialEncrypted=passphrase:{access_units.SEALED}" in text


def test_listener_of_this_data_directory_follows_the_installed_versions(owner_home, tmp_path, monkeypatch):
    calls, versions = [], Versions(tmp_path)
    versions.current.symlink_to("versions/1.0")
    monkeypatch.setattr(access_units, "ACCESS_UNIT", unit := tmp_path / access_units.ACCESS)
    monkeypatch.setattr(access_units, "POLKIT_RULE", tmp_path / "polkit.rules")
    monkeypatch.setattr(access_units, "NEEDRESTART", tmp_path / "needrestart.conf")
    monkeypatch.setattr(service, "run", lambda *words: calls.append(words[-2]))
    access_units.follow_versions(owner_home, versions)
    assert not unit.exists()
    unit.write_text(access_units.listener_unit(service.describe_service(owner_home, None, closed=False)))
    for _ in range(2):
        access_units.follow_versions(owner_home, versions)
    assert f'ExecStart=:"{versions.current}/bin/lucid-node" "access" "serve"' in unit.read_text()
    assert f'"{versions.current}/bin/python" "-P" "-m"' in (tmp_path / "lucid-display@.service").read_text()
    assert "User=" not in (tmp_path / "lucid-awake@.service").read_text()
    assert "override_rc" in access_units.NEEDRESTART.read_text()
    assert [call for call in calls if "start" in call] == ["restart", "start"]


def test_login_is_the_live_desktop_with_the_most_programs(tmp_path):
    def program(number, **variables):
        (tmp_path / str(number)).mkdir()
        (tmp_path / str(number) / "environ").write_bytes("\0".join(map("=".join, variables.items())).encode())

    own = [os.getpid(), os.getppid(), 1]  # processes that exist, and run on no fresh desktop
    session = {"XDG_RUNTIME_DIR": str(tmp_path), "XDG_SESSION_TYPE": "wayland"}
    program(own[0], WAYLAND_DISPLAY="live", TOKEN="secret", **session)
    program(own[1], WAYLAND_DISPLAY="ended", **session)
    program(own[2], DISPLAY="localhost:10.0", XDG_SESSION_TYPE="tty")
    assert find_login(processes=tmp_path) is None
    with socket.socket(socket.AF_UNIX) as compositor, short_socket_path(tmp_path / "live") as path:
        compositor.bind(path)
        compositor.listen()
        assert find_login(processes=tmp_path) == {"WAYLAND_DISPLAY": "live", **session}
