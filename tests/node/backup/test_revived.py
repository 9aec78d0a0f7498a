"""A backup that is older than a revocation, a removal or a rotation brings nothing back unannounced."""

import re
import shlex
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from node.alerts import load_alerts
from node.backup.restores.revived import describe_revived
from node.exits import CheckFailedError, CommandError
from node.health.lost_files import find_losses, remember_files
from node.sessions.index.catalog_rows import CATALOG
from node.store import Put
from node.transport.setup import onion_keys
from node.wallet.vault import Secrets
from node.web.accounts import Accounts, Scope
from tests.node.access.owner_commands import save_grant
from tests.node.alerts.stored_rows import commit
from tests.node.backup.machines import Machine
from tests.node.backup.reports import chunks_at, printed

pytestmark = pytest.mark.component
ALWAYS = ["deletions and legal holds", "keys", "passphrase"]


def restore(machine: Machine, *words: str) -> tuple[dict[str, str], Machine]:
    """Restore, and return the advice for each thing that has come back."""
    outcome, restored = machine.restore("new", *words)
    assert outcome.code == 0, outcome.stderr
    return dict(line.split(": ", 1) for line in outcome.result["revived"]), restored


def follow(machine: Machine, advice: str, *more: str, **values: str) -> None:
    """Run the last command that the advice quotes."""
    words = shlex.split(re.findall("`lucid-node ([^`]+)`", advice)[-1])
    outcome = machine.run(*(values.get(word, word) for word in words), *more)
    assert outcome.code == 0, outcome.stderr


def test_credentials_are_named_with_commands_that_revoke_them_again(machine: Machine) -> None:
    accounts = Accounts(machine.home.web)
    accounts.add("ann", "auditor", b"her passphrase")
    accounts.new_recovery_codes("ann")
    token = accounts.issue_token("dashboard", frozenset({Scope.WATCH}))
    accounts.link_proof("cd" * 32)
    Accounts(machine.home.web, now=lambda: 0).link_proof("ef" * 32)  # it has expired
    save_grant(machine.home, b"\xaa" * 32)
    save_grant(machine.home, b"\xbb" * 32, key=bytes(32))  # it admits nobody here
    machine.backup()
    accounts.remove("ann")
    accounts.revoke("dashboard")
    advice, restored = restore(machine)
    assert [*advice] == [
        *ALWAYS,
        *("web accounts (ann)", "recovery codes (ann)", "API tokens (dashboard)"),
        *(f"links to proofs ({'cd' * 6})", f"guests' grants ({'aa' * 6})"),
    ]
    (alert,) = load_alerts(restored.home)
    assert ("API tokens" in alert.alert.says, "dashboard" in alert.alert.says) == (True, False)
    follow(restored, advice["recovery codes (ann)"], NAME="ann")
    follow(restored, advice["web accounts (ann)"], NAME="ann")
    follow(restored, advice["API tokens (dashboard)"], NAME="dashboard")
    follow(restored, advice[f"guests' grants ({'aa' * 6})"], ID="aa" * 6)
    assert Accounts(restored.home.web).program(token) is None
    assert [*describe_revived(restored.home, None)] == [*ALWAYS, "links to proofs"]


def test_ended_logins_and_used_links_stay_ended(machine: Machine) -> None:
    accounts = Accounts(machine.home.web)
    login, link = accounts.redeem_link(accounts.create_link("operator")), accounts.create_link("operator")
    machine.backup()
    accounts.sign_out(login)
    accounts.redeem_link(link)
    restored = Accounts(restore(machine)[1].home.web)
    assert (restored.visitor(login), restored.was_used) == (None, True)
    with pytest.raises(CheckFailedError):
        restored.redeem_link(link)


def test_older_snapshot_marks_what_the_newest_has_revoked_or_changed(machine: Machine) -> None:
    accounts = Accounts(machine.home.web)
    accounts.add("ann", "auditor", b"her passphrase")
    accounts.issue_token("leaked", frozenset({Scope.WATCH}))
    save_grant(machine.home, b"\xaa" * 32)
    first = machine.backup().result["snapshot"]
    accounts.revoke("leaked")
    accounts.change_passphrase("ann", b"her passphrase", b"her new passphrase")
    machine.backup("--append-only")
    assert [*restore(machine, "--snapshot", first)[0]][len(ALWAYS) :] == [
        "web accounts (ann [changed since])",
        "API tokens (leaked [gone from the newest snapshot])",
        f"guests' grants ({'aa' * 6})",
    ]


def test_removed_archives_and_workstations_are_named(machine: Machine, tmp_path: Path) -> None:
    office, bob = (Secrets(seed, seed, (seed,)).identity.public.hex() for seed in (b"o" * 32, b"b" * 32))
    (drop := tmp_path / "drop").mkdir()
    assert machine.run("archive", "add", office, "--to", drop, "--name", "Office").code == 0
    assert machine.run("archive", "accept", "bob", bob, "--from", drop).code == 0
    machine.backup()
    assert machine.run("archive", "remove", "Office", "--yes").code == 0
    advice, restored = restore(machine)
    for name in ("Office", "bob"):
        follow(restored, advice["archives and workstations (Office, bob)"], "--yes", NAME=name)
    assert [*describe_revived(restored.home, None)] == ALWAYS


def test_settings_addresses_devices_and_destinations_are_named(machine: Machine, disk: Path, tmp_path: Path) -> None:
    (other := tmp_path / "other").mkdir()
    for place, name in ((other, "Red"), (disk, "Blue")):
        assert machine.run("backup", "add", place, "--name", name).code == 0
    machine.home.write_settings({"alerts_webhook": "https://alerts.example/secret", "retention": "30 days"})
    onion_keys(machine.home)
    machine.record()
    commit(machine.home, [Put(CATALOG, ("device", bytes(32)), b"")])
    machine.backup()
    assert machine.run("backup", "retire", "Red").code == 0
    advice, restored = restore(machine)
    destinations, settings = "backup destinations (Red, Blue)", "settings (alerts.webhook, store.retention)"
    assert [*advice] == [*ALWAYS, "paired devices", "onion address", destinations, settings]
    follow(restored, advice[destinations], NAME="Red")
    assert "backup destinations" not in describe_revived(restored.home, None)
    restored.home.policies.mkdir()
    (restored.home.policies / "support.policy").touch()
    assert describe_revived(restored.home, None)["sharing policies"].startswith("sharing policies (support)")
    restored.home.settings.write_text("damage")
    assert describe_revived(restored.home, None)["settings"].startswith("settings (cannot be listed)")


def test_disk_that_missed_a_deletion_and_a_rotation_says_how_to_repeat_them(
    machine: Machine, disk: Path, tmp_path: Path
) -> None:
    session = machine.record()
    machine.backup()
    old = machine.clone("old")
    away = disk.rename(tmp_path / "away")
    machine.run("delete", session, "--yes")
    machine.run("keys", "rotate")
    (newer := tmp_path / "newer").mkdir()
    assert replace(machine, to=("--to", newer)).backup().code == 0
    away.rename(disk)
    restored = old.at("new")
    output = printed(old, "backup", "restore", restored.path, *old.to, "--keys", old.home.vault, "--replace-original")
    assert (restored.plays(session), len(restored.secrets.masters)) == (True, 1)
    advice = dict(line.strip().split(": ", 1) for line in output.splitlines() if line.startswith("  "))
    follow(restored, advice["keys"].partition(", or")[0], FILE=str(machine.home.vault))
    follow(restored, advice["deletions and legal holds"], DEST=str(newer))
    assert (restored.plays(session), restored.secrets.masters) == (False, machine.secrets.masters)


def test_older_disk_adds_nothing_that_was_deleted_released_or_revoked(
    machine: Machine, disk: Path, tmp_path: Path
) -> None:
    deleted, released = machine.record(), machine.record()
    machine.run("hold", released)
    accounts = Accounts(machine.home.web)
    token = accounts.issue_token("leaked", frozenset({Scope.WATCH}))
    machine.backup()
    away = disk.rename(tmp_path / "away")
    machine.run("delete", deleted, "--yes")
    machine.run("hold", released, "--release")
    accounts.revoke("leaked")
    away.rename(disk)
    code, result, _ = machine.run("backup", "add-sessions", "--from", disk)
    assert (code, result["added"], machine.plays(deleted), accounts.program(token)) == (0, [], False, None)
    assert machine.run("delete", released, "--yes").code == 0


def test_scrub_fetches_no_deleted_recording_from_an_older_disk(machine: Machine, disk: Path, tmp_path: Path) -> None:
    deleted, kept = machine.record(), machine.record()
    machine.backup()
    away = disk.rename(tmp_path / "away")
    machine.run("delete", deleted, "--yes")
    (chunk,) = chunks_at(machine.path)
    chunk.unlink()
    away.rename(disk)
    machine.run("scrub")
    assert (machine.plays(kept), chunks_at(machine.path)) == (True, [chunk])


def test_imported_keys_may_predate_a_rotation(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "passphrase").write_text("correct horse battery staple\n")
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(tmp_path / "passphrase"))
    assert "`lucid-node keys rotate`" in printed(machine.at("new"), "keys", "import", machine.home.vault)


def test_advice_for_a_lost_onion_key_warns_of_a_rotation(machine: Machine) -> None:
    home = machine.home
    onion_keys(home)
    figures = remember_files(home, {})
    home.onion.write_bytes(b"damage")
    with pytest.raises(CommandError, match="before a rotation"):
        onion_keys(home)
    home.onion.unlink()
    with patch("node.health.lost_files.load_health_state", return_value=Mock(figures=figures)):
        assert "before a rotation" in "".join(find_losses(home))
