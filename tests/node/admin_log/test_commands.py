"""The commands in the administrative log, and `log`, `log export` and `verify log`."""

import argparse
import json
import os
import pty
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from node import cli
from node.admin_log.files import LogFiles
from node.commands import options
from node.commands.job import JobConsole
from node.commands.logged import local_actor, log_job_session, run_logged
from node.health.check_home import check_admin_log
from node.home.data_directory import Home
from node.text.console import Console
from tests.node.command_line import Typed
from tests.system.breaking import namespace_error, within_namespaces

pytestmark = pytest.mark.component


def test_every_command_declares_its_entry(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = LogFiles(Home(home).admin_log)
    logged = set[str]()
    for command in cli.parser().walk():
        if command.get_default("handler") is None:
            continue
        name = command.prog.removeprefix("lucid-node ")
        assert isinstance(command.get_default("declared"), options.DeclaredHandler), name
        arguments = {action.dest: None for action in command._actions} | command._defaults
        arguments |= {"home": str(home), "folder": str(home), "keeps_root": True, "handler": lambda *_: 0}
        monkeypatch.setattr(cli.CommandParser, "parse_args", lambda *_, given=arguments: argparse.Namespace(**given))
        before = files.last()
        assert cli.main([]) == 0
        if files.last() != before:
            assert files.last()["action"] == name
            logged.add(name)
    assert logged >= {"delete", "extract", "search", "keys export", "backup forget", "backup unlock", "backup restore"}
    assert logged.isdisjoint({"status", "log", "backup", "backup list", "release publish"})


def test_destructive_backup_commands_are_logged(typed: Typed, home: Path, tmp_path: Path) -> None:
    (destination := tmp_path / "place").mkdir()
    snapshot = typed("backup", "--to", destination, "--init")[1]["snapshot"]
    typed("backup", "forget", "--to", destination, "--snapshot", snapshot)
    typed("backup", "unlock", "--to", destination, "--all")
    started = [entry for entry in LogFiles(Home(home).admin_log).newest_first() if entry["outcome"] == "started"]
    assert [(entry["action"], entry["details"]) for entry in started[:3]] == [
        ("backup unlock", {"all": "yes"}),
        ("backup forget", {"snapshot": snapshot}),
        ("backup", {"init": "yes"}),
    ]


def test_an_interrupted_command_names_every_session(typed: Typed, home: Path, tmp_path: Path) -> None:
    sessions = [number.to_bytes(32, "little") for number in range(20_000)]

    def work(_args: argparse.Namespace, _home: Home, console: Console) -> int:
        console.log_sessions(sessions[:2])
        console.log_sessions(sessions[1:])
        raise KeyboardInterrupt

    args = argparse.Namespace(handler=work, declared=options.logged(work), command_name="hold", actor="user:ann")
    with pytest.raises(KeyboardInterrupt):
        run_logged(args, Home(home), Console())
    (entry,) = typed("log", "--session", sessions[-1].hex())[1]["entries"]
    assert (entry["outcome"], entry["details"]["session"].split()) == ("failed", [each.hex() for each in sessions])
    typed("log", "export", "--out", tmp_path / "log.jsonl")
    assert typed("verify", tmp_path / "log.jsonl")[1]["faults"] == []


def test_a_job_logs_its_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("threading.Thread.start", lambda thread: thread.run())
    monkeypatch.setattr("node.commands.job.update_record", lambda *_, **__: None)
    JobConsole(tmp_path, partial(log_job_session, Home(tmp_path), "7")).report("Recording", session=bytes(32))
    assert LogFiles(Home(tmp_path).admin_log).last()["details"] == {"session": "00" * 32, "job": "7"}


def test_commands_are_logged_with_their_outcome(recorded: str, typed: Typed, home: Path, tmp_path: Path) -> None:
    typed("hold", "last", "--reason", "case 17")
    typed("delete", recorded, "--yes")
    typed("label", recorded[:8], "a secret label")
    typed("extract", recorded, "--out", tmp_path / "video")
    typed("hold", recorded, "--release", "--reason", "settled")
    typed("delete", recorded, "--yes", "--reason", "on request")
    token = typed("web", "token", "add", "siem", "--scope", "read:log")[1]["token"]
    typed("web", "token", "revoke", "nobody")
    stored = [*LogFiles(Home(home).admin_log).lines()]
    for words in (("sessions",), ("verify", recorded), ("status",), ("log",), ("verify", "log")):
        typed(*words)
    assert [*LogFiles(Home(home).admin_log).lines()] == stored
    assert not [line for line in stored if token.encode() in line or b"secret label" in line]
    entries = typed("log")[1]["entries"]
    assert {(entry["actor"], entry["via"]) for entry in entries} == {(local_actor(), "command")}
    assert [(entry["action"], entry["outcome"], entry["details"].get("reason")) for entry in entries] == [
        ("init", "succeeded", None),
        ("record", "succeeded", None),
        ("hold", "succeeded", "case 17"),
        ("delete", "refused", None),
        ("label", "succeeded", None),
        ("extract", "succeeded", None),
        ("release", "succeeded", "settled"),
        ("delete", "succeeded", "on request"),
        ("web token add", "succeeded", None),
        ("web token revoke", "failed", None),
    ]
    assert typed("log", "--session", "last")[1]["entries"] == entries[1:8]
    assert typed("log", "--search", "siem")[1]["entries"][0]["details"] == {"name": "siem", "scope": "read:log"}
    assert typed("log", "--last", "2")[1] == {"entries": entries[-2:], "more": True}
    code, verdict, _ = typed("verify", "log")
    assert (code, verdict["unsigned"], verdict["signer"]) == (0, 4, Home(home).node_id.read_text().strip())
    assert typed("verify", "log", "--signer", verdict["signer"], "--require", "signer")[0] == 1


def test_an_export_verifies_without_a_data_directory(recorded: str, typed: Typed, tmp_path: Path) -> None:
    cursor, first, second = ("--cursor-file", tmp_path / "cursor"), tmp_path / "1.jsonl", tmp_path / "2.jsonl"
    assert typed("log", "export", *cursor, "--out", first)[1]["entries"] == 3
    typed("hold", recorded, "--reason", "case 17")
    assert typed("log", "export", *cursor, "--out", second)[1]["entries"] == 2
    first.write_bytes(first.read_bytes() + second.read_bytes())
    nowhere = ("--home", tmp_path / "nowhere")
    signer = typed("keys", "show")[1]["identity"]
    code, verdict, _ = typed("verify", first, *nowhere, "--signer", signer, "--require", "signer")
    assert (code, verdict["entries"], verdict["cursor"]) == (0, 5, (tmp_path / "cursor").read_text().strip())
    first.write_bytes(first.read_bytes().replace(b"case 17", b"case 18", 1))
    code, verdict, _ = typed("verify", first, *nowhere)
    assert (code, verdict["faults"]) == (1, ["entry 4 was changed"])
    second.write_bytes(second.read_bytes().splitlines()[0])
    assert typed("verify", second, *nowhere)[0] == 1, "it has no signature"
    assert not (tmp_path / "nowhere").exists()


def test_a_restored_log_continues(recorded: str, typed: Typed, home: Path, tmp_path: Path) -> None:
    (destination := tmp_path / "place").mkdir()
    typed("backup", "--to", destination)
    restored = ("--home", tmp_path / "new")
    assert typed("backup", "restore", tmp_path / "new", "--to", destination, "--keys", home / "vault")[0] == 0
    typed("label", recorded, "back", *restored)
    actions = [entry["action"] for entry in typed("log", *restored)[1]["entries"]]
    assert actions == ["init", "record", "backup restore", "label"]
    code, verdict, _ = typed("verify", "log", *restored)
    assert (code, verdict["unsigned"]) == (0, 0)


@pytest.mark.system
def test_a_full_disk_still_logs_a_deletion_and_a_read_only_one_still_exports(tmp_path: Path) -> None:
    if why := namespace_error():
        pytest.skip(f"no disk can be mounted here: {why}")
    script = f"""
        node() {{ '{sys.executable}' -P -m node --home disk/home "$@"; }}
        mkdir disk; mount -t tmpfs -o size=100m disk disk; echo recorded >input
        node init --insecure-plaintext-keys; node record --input input
        cat /dev/zero >disk/rest || true
        node delete --yes {"last " * 70}  # the entries need new blocks
        mount --options-mode ignore -o remount,ro disk
        node export last --out proof.tar
        node log export >log.jsonl
    """
    words = within_namespaces(["sh", "-ec", script])
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("cannot be written to the administrative log: the file system is read-only") == 1
    *_, last = map(json.loads, (tmp_path / "log.jsonl").read_text().splitlines())
    assert (last["seq"], last["action"], last["outcome"]) == (5, "delete", "succeeded")


def test_doctor_reports_a_log_whose_end_was_removed(recorded: str, typed: Typed, home: Path) -> None:
    assert [*check_admin_log(Home(home))] == []
    (segment,) = LogFiles(Home(home).admin_log).segments()
    segment.write_bytes(segment.read_bytes().splitlines(keepends=True)[0])
    assert "log.damaged" in {finding["code"] for finding in typed("doctor")[1]["findings"]}


def test_verify_log_ignores_a_file_of_that_name(recorded: str, typed: Typed, tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "log").write_text("the launcher's log\n")
    monkeypatch.chdir(tmp_path)
    code, result, _ = typed("verify", "log")
    assert (code, result["kind"]) == (0, "log")


@pytest.mark.parametrize(("job_control", "reason"), [("-m", "settled"), ("+m", "")])
def test_only_a_person_is_asked_for_a_reason(tmp_path: Path, job_control: str, reason: str) -> None:
    """An interactive shell has job control. A script has none, although it shares the terminal."""
    (tmp_path / "ask.py").write_text(
        "import sys; from pathlib import Path; from node.text.console import Console\n"
        "Path(sys.argv[1]).write_text(Console(False).ask_reason('Why?'))"
    )
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"settled\n")
    words = [sys.executable, tmp_path / "ask.py", tmp_path / "answer"]
    shell = ["setsid", "--ctty", "--wait", "bash", job_control, "-c", '"$@"; exit', "-", *words]
    subprocess.run(shell, stdin=terminal, stdout=terminal, stderr=terminal, check=True, timeout=120)
    os.close(keyboard)
    os.close(terminal)
    assert (tmp_path / "answer").read_text() == reason
