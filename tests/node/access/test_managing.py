"""Whose a device is, changing it, and where devices and grants are listed."""

import io
import json
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.records import pack
from node.access.devices import DeviceDesktop, change_refusal, editing
from node.access.managing.changes import DeviceChange, change_device
from node.admin_log.files import LogFiles
from node.cli import main
from node.exits import UnavailableError
from node.sessions.device_notes import device_in, device_note
from node.text.console import Console
from node.wallet.sign_in_factors import is_passphrase
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Incident
from pipeline.proofs.rights import Right
from tests.node.access.machine import add
from tests.node.access.owner_commands import save_grant, stored

pytestmark = pytest.mark.component

FULL = "copy download keyboard mouse paste upload"


@pytest.mark.parametrize(
    ("typed", "options", "expected"),
    [
        (None, "", (False, "keyboard mouse", True)),
        ("\nyes\nO\n", "", (True, FULL, False)),
        ("guest\n", "", (False, "keyboard mouse paste", True)),
        ("", "--owner --sandbox --level watch", (True, "", True)),
        (None, "--owner --storage 1GB", (True, FULL, True)),
        (None, "--owner --desktop login", (True, FULL, True)),
    ],
)
def test_person_is_asked_whose_device_it_is_and_a_script_is_not(owner_home, monkeypatch, typed, options, expected):
    monkeypatch.setattr(Console, "is_interactive", typed is not None)
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed or ""))
    assert main(["--home", str(owner_home.path), "access", "add", "laptop", "--totp", *options.split()]) == 0
    device = stored(owner_home)
    assert (device.is_owner, " ".join(device.rights), device.desktop.is_sandboxed) == expected


@pytest.mark.parametrize(("is_typed", "prefix"), [(True, ""), (False, "setsid")])
def test_command_under_sudo_counts_as_typed_only_if_sudo_was(tmp_path, is_typed, prefix):
    (sudo := tmp_path / "sudo").symlink_to(shutil.which("sh"))
    code = "from node.text.console import _leads_process_group as leads; print(leads())"
    command = [sudo, "-c", f'{prefix} "$0" -c "$1"; true', sys.executable, code]
    assert subprocess.check_output(command, start_new_session=is_typed, text=True) == f"{is_typed}\n"


def test_released_device_changes_only_as_asked(owner_home, run):
    vector = json.loads((Path(__file__).parents[2] / "vectors" / "access_v1.json").read_text())
    owner_home.access.write_bytes(bytes.fromhex(vector["access"]))
    before = stored(owner_home)
    assert (before.is_owner, before.needs_admission, before.idle_s) == (False, False, None)
    run("access", "change", "büro", "--owner", "--admit", "ask", "--idle", "15m", "--allow", "copy", "--deny", "mouse")
    assert stored(owner_home) == replace(
        before, is_owner=True, needs_admission=True, idle_s=900, rights=("copy", "keyboard")
    )
    assert run("access")["devices"][0]["state"] != "active", "a change does not confirm a restored device"
    run("access", "change", "büro", "--guest", "--admit", "auto", "--idle", "never", "--level", "control")
    assert owner_home.access.read_bytes().hex() == vector["access"]


def test_expired_device_is_renewed_with_its_link_and_home(owner_home, run):
    added = run("access", "add", "laptop", "--totp", "--lasts", "1h")
    with editing(owner_home) as editor:
        editor.put(replace(stored(owner_home), has_expired=True))
    (before,) = run("access")["devices"]
    changed = run("access", "change", "laptop", "--lasts", "2d", "--new-password")
    assert is_passphrase(stored(owner_home).credential, changed["password"].encode())
    assert changed["expires"] >= before["added"] + 2 * 86_400_000
    assert run("access")["devices"] == [
        before | {"state": "active", "factor": "password", "expires": changed["expires"]}
    ]
    assert run("access", "link", "laptop")["link"] == added["link"]
    assert run("access", "change", "laptop", "--lasts", "never")["expires"] is None


def test_desktop_is_changed_and_the_application_s_arguments_are_not_shown(owner_home, run):
    before = add(owner_home, totp=True).device
    run("access", "change", "laptop", "--app", "xterm -T hunter2", "--layout", "de", "--storage", "2GB")
    (row,) = run("access")["devices"]
    assert (row["application"], row["layout"], row["storage_bytes"]) == ("xterm", "de", 2 * 10**9)
    assert Path(row["home"]).is_dir()
    assert "hunter2" not in "".join(file.read_text() for file in LogFiles(owner_home.admin_log).segments())
    run("access", "change", "laptop", "--app", "none", "--storage", "default")
    assert stored(owner_home) == before
    assert run("access", "restart", "laptop") == {"name": "laptop", "was_running": False}


def test_mistaken_change_changes_nothing(owner_home, run):
    before = add(owner_home, totp=True).device
    for options, message in {
        "": "nothing to change",
        "--allow copy --deny copy": "both allowed and denied",
        "--owner --allow sound": "has no sound",
        "--lasts 30": "add a unit",
        "--visit end": "for a new second factor",
        "--totp --visit keep --deny mouse": "would end the visit",
        "--storage 20": "between 1 MB",
        "--layout de": "one application",
        "--app xterm --start xterm": "to itself",
    }.items():
        assert message in run("access", "change", "laptop", *options.split(), code=2)["error"]
    assert stored(owner_home) == before


def test_new_secret_is_shown_although_the_listener_does_not_respond(owner_home, run, monkeypatch):
    def hang(_home):
        raise UnavailableError("no response")

    add(owner_home, totp=True)
    for module in ("calls", "managing.changes"):
        monkeypatch.setattr(f"node.access.{module}.apply_changes", hang)
    assert run("access", "change", "laptop", "--totp", code=3)["totp_secret"] == stored(owner_home).credential


def test_only_a_restriction_ends_a_visit(owner_home):
    add(owner_home, totp=True)
    for change, ends in (
        (DeviceChange(allow={Right.COPY}, is_owner=True, lasts=3600), False),
        (DeviceChange(deny={Right.COPY}, allow={Right.PASTE}), True),
        (DeviceChange(is_owner=False), True),
        (DeviceChange(needs_admission=True), True),
        (DeviceChange(idle=60), False),
        (DeviceChange(idle=61, needs_admission=False), False),
        (DeviceChange(totp=True), True),
        (DeviceChange(application="xterm"), True),
    ):
        assert bool(change_refusal(stored(owner_home), change_device(owner_home, "laptop", change).device)) == ends, (
            change
        )


def test_list_has_the_grants_that_this_node_gave(owner_home, run):
    save_grant(owner_home, b"m" * 32, key=b"k" * 32)
    given = save_grant(owner_home, b"g" * 32)
    (row,) = run("access")["grants"]
    assert (row["guest"], run("grants", "--revoke", row["number"])["ended"]) == ("67" * 32, given)
    assert run("access")["grants"] == []


@pytest.mark.parametrize("name", ["laptop", "😀" * 60, "a”, which signed in with b"])
def test_device_is_read_only_from_its_own_note(name):
    note = device_note(name, "a password")
    assert device_in(2 * pack(Incident(wall_ms(), False, note))) == name
    assert device_in(pack(Incident(wall_ms(), False, f"dwhatxx{note}"))) is None


def test_admission_warns_only_if_it_shuts_the_owner_out(owner_home, run, capsys):
    def warns(*words):
        return any("shuts you out" in warning for warning in run("access", *words)["warnings"])

    assert not warns("add", "bob", "--totp", "--guest", "--admit", "ask")
    assert warns("change", "bob", "--owner")
    assert not warns("change", "bob", "--admit", "auto")
    assert warns("add", "my laptop", "--totp", "--owner", "--admit", "ask")
    assert [bool(row["admission_warning"]) for row in run("access")["devices"]] == [False, True]
    main(["--home", str(owner_home.path), "access"])
    assert "`lucid-node access change 'my laptop' --admit auto`" in capsys.readouterr().err


@pytest.mark.parametrize(("typed", "code"), [("\n", 1), ("y\n", 0)])
def test_owner_at_a_terminal_is_asked_before_being_shut_out(owner_home, monkeypatch, capsys, typed, code):
    add(owner_home, totp=True, is_owner=True)
    monkeypatch.setattr(Console, "is_interactive", True)
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    assert main(["--home", str(owner_home.path), "access", "change", "laptop", "--admit", "ask"]) == code
    output = capsys.readouterr()
    assert "shuts you out" in output.out
    assert "shuts you out" not in output.err, "it is said once"
    assert stored(owner_home).needs_admission == (code == 0)


def test_revocation_says_what_the_account_can_still_run(owner_home, run, capsys):
    for name in ("phone", "laptop"):
        add(owner_home, name, totp=True, desktop=DeviceDesktop(account="nobody", is_sandboxed=False))
    add(owner_home, "sandboxed", totp=True)
    assert run("access", "revoke", "sandboxed")["account"] is None
    account = run("access", "revoke", "phone")["account"]
    assert (account["name"], account["devices"]) == ("nobody", ["laptop"])
    assert [*account["commands"]] == ["logins", "cron", "at", "services", "processes"]
    assert main(["--home", str(owner_home.path), "access", "revoke", "laptop"]) == 0
    printed = capsys.readouterr().out
    for text in ("SSH keys", "cron jobs", "sudo usermod --lock --expiredate 1 nobody", *account["commands"].values()):
        assert text in printed
    assert "also locks out" not in printed
