"""The command-line contract: exit codes, error messages, JSON output, and no data loss on any input."""

import json
import os
import subprocess
import sys
from base64 import b64encode
from pathlib import Path

import pytest

from node.cli import main, parser
from node.home.data_directory import RECEIVING_VERSION
from pipeline.proofs.bundle import NO_SIGNER
from tests.node.command_line import Typed
from tests.system import cut_commands

pytestmark = pytest.mark.component


def test_status_expects_no_storage_nodes_without_a_network(
    recorded: str, home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["--home", str(home), "status"]) == 3
    printed = capsys.readouterr().out
    assert recorded[:12] in printed
    assert "waiting for storage nodes" not in printed


def test_recording_is_listed_verified_exported_and_played(
    recorded: str, typed: Typed, tmp_path: Path, home: Path
) -> None:
    _, listed, _ = typed("sessions")
    (row,) = listed["sessions"]
    assert (row["session"], row["state"], row["copies"], row["owed"]) == (recorded, "sealed", 0, 3 * row["chunks"])
    code, asleep, _ = typed("status")
    assert (code, asleep["running"], asleep["sessions"], asleep["replicas_owed"]) == (3, False, 1, row["owed"])
    assert [one["session"] for one in asleep["newest"]] == [recorded]
    code, verdict, _ = typed("verify", recorded[:8])
    assert (code, verdict["valid"], verdict["faults"], verdict["signer_trusted"]) == (0, True, [], False)
    bundle = tmp_path / "bundle.tar"
    assert typed("export", recorded, "--with-chunks", "--page", "--out", bundle)[0] == 0
    assert "verify" in (tmp_path / "bundle.tar.html").read_text()
    assert typed("export", recorded, "--with-chunks", "--in-page", "--out", tmp_path / "one.html")[0] == 0
    assert b64encode(bundle.read_bytes()) in (tmp_path / "one.html").read_bytes()
    assert typed("play", recorded, "--out", tmp_path / "out")[0] == 0
    assert (tmp_path / "out").read_bytes() == (tmp_path / "input").read_bytes()
    assert typed("scrub")[1]["valid"]
    alone = subprocess.run(  # simulates a machine without a data directory or keys
        [
            sys.executable,
            "-m",
            "node",
            "--json",
            "verify",
            str(bundle),
            "--signer",
            verdict["signer"],
            "--require",
            "signer",
        ],
        env={"PATH": os.environ["PATH"], "HOME": "/nonexistent"},
        capture_output=True,
        text=True,
        check=False,
    )
    result = json.loads(alone.stdout.splitlines()[-1])
    assert (alone.returncode, result["valid"], result["signer_trusted"]) == (0, True, True)
    assert NO_SIGNER in verdict["not_proven"]
    assert NO_SIGNER not in result["not_proven"]


def test_last_refers_to_the_newest_session(
    recorded: str, typed: Typed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert typed("verify", "last")[1]["session"] == recorded
    second = typed("record", "--input", tmp_path / "input")[1]["session"]
    assert typed("label", "Last ", "the second")[0] == 0
    assert [row["label"] for row in typed("sessions")[1]["sessions"] if row["session"] == second] == ["the second"]
    monkeypatch.chdir(tmp_path)
    (tmp_path / "last").write_text("no bundle")
    assert typed("verify", "last")[1]["valid"] is False, "a file of that name comes first"
    assert [one["session"] for one in typed("delete", "last", "--yes")[1]["deleted"]] == [second]


def test_untrusted_signer_is_reported_and_fails_only_if_required(recorded: str, typed: Typed, tmp_path: Path) -> None:
    bundle = tmp_path / "bundle.tar"
    typed("export", recorded, "--out", bundle)
    trusted = "11" * 32
    assert typed("verify", bundle, "--signer", trusted)[0] == 0
    code, verdict, _ = typed("verify", bundle, "--signer", trusted, "--require", "signer")
    assert (code, verdict["valid"], verdict["signer_trusted"]) == (1, True, False)
    for unmet in ("final", "witnessed", "chunks"):
        assert typed("verify", bundle, "--require", unmet)[0] == 1


@pytest.mark.parametrize("damage", ["flip", "truncate", "remove", "swap"])
def test_damaged_chunk_is_named_by_verify_and_play(damage: str, recorded: str, typed: Typed, home: Path) -> None:
    from node.sessions.records import load
    from node.store.chunks.files import ChunkFiles
    from node.store.reading import read_only

    with read_only(home / "store") as reader:
        kept = load(reader, bytes.fromhex(recorded))  # type: ignore[arg-type]
    assert kept is not None
    files = ChunkFiles(home / "chunks")
    first, second = (files.path(chunk.file) for chunk in kept.chunks[:2])
    match damage:
        case "flip":
            data = bytearray(second.read_bytes())
            data[len(data) // 2] ^= 1
            second.write_bytes(data)
        case "truncate":
            second.write_bytes(second.read_bytes()[:-1])
        case "remove":
            second.unlink()
        case _:
            second.write_bytes(first.read_bytes())
    code, verdict, _ = typed("verify", recorded)
    assert code == 1
    assert [fault["chunk"] for fault in verdict["faults"]] == ["video/1"]
    assert typed("scrub")[0] == 1
    code, _, output = typed("play", recorded, "--out", home / "played")
    assert code == 1
    assert "video/1" in output
    assert not (home / "played").exists()


@pytest.mark.parametrize(
    ("words", "code", "part"),
    [
        (["verify", "zzzz"], 2, "neither a file nor"),
        (["verify", "abcdef"], 3, "no session ID starts with"),
        (["verify", "./gone.tar"], 3, "does not exist"),
        (["verify", "/"], 2, "directory"),
        (["export", "abcdef", "--out", "x"], 3, "no session ID starts with"),
        (["play", "abcdef", "--out", "x"], 3, "no session ID starts with"),
        (["record"], 2, "no display"),
        (["record", "--display", ":4242"], 3, ":4242"),
        (["record", "--input", "/gone"], 3, "/gone"),
        (["record", "--input", "/"], 2, "directory"),
        (["init"], 2, "already"),
        (["keys", "import", "/gone"], 3, "/gone"),
    ],
)
def test_user_error_prints_one_line_and_sets_exit_code(
    words: list[str], code: int, part: str, recorded: str, typed: Typed
) -> None:
    got, result, output = typed(*words)
    assert got == code
    assert part in output
    assert len(output.strip().splitlines()) == 1
    assert result["code"] == code


def test_empty_input_creates_no_session(home: Path, typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "empty").touch()
    code, _, output = typed("record", "--input", tmp_path / "empty")
    assert (code, "empty" in output) == (3, True)
    assert typed("sessions")[1]["sessions"] == []


def test_usage_errors_exit_2(home: Path) -> None:
    for words in (["nonsense"], [], ["record", "--fps", "0"], ["record", "--duration", "soon"], ["verify"], ["keys"]):
        with pytest.raises(SystemExit) as ended:
            main(words)
        assert ended.value.code == 2


def test_data_directory_from_newer_version_is_refused(recorded: str, typed: Typed, home: Path) -> None:
    (home / "version").write_text(f"{RECEIVING_VERSION + 1}\n")
    for words in (["sessions"], ["verify", recorded], ["record", "--input", "/dev/zero"], ["recover"], ["scrub"]):
        code, _, output = typed(*words)
        assert (code, "newer" in output) == (2, True)


def test_all_settings_errors_are_reported_together(home: Path, typed: Typed, tmp_path: Path) -> None:
    (home / "config.toml").write_text("[record]\nfps = 900\ncolour = 1\n[attic]\nx = 1\n[store]\nquota_gb = 'much'\n")
    code, _, output = typed("record", "--input", tmp_path / "x")
    assert code == 2
    for part in ("record.fps", "record.colour", "[attic]", "store.quota_gb"):
        assert part in output


def test_encrypted_vault_requires_correct_passphrase(
    tmp_path: Path, passphrase: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    home, wrong = str(tmp_path / "closed"), tmp_path / "wrong"
    wrong.write_text("something else entirely\n")
    assert main(["--home", home, "--passphrase-file", str(passphrase), "init"]) == 0
    (tmp_path / "input").write_bytes(os.urandom(5000))
    output: dict[Path | None, str] = {}
    codes = {}
    for file in (wrong, None, passphrase):
        given = ["--passphrase-file", str(file)] if file else []
        codes[file] = main(["--home", home, *given, "record", "--input", str(tmp_path / "input")])
        output[file] = capsys.readouterr().err
    assert codes == {wrong: 3, None: 2, passphrase: 0}
    assert "wrong" in output[wrong]
    assert "--passphrase-file" in output[None]
    vault = (tmp_path / "closed" / "vault").read_bytes()
    assert b"none" not in vault


def test_exported_keys_play_a_recording_on_another_machine(
    recorded: str, typed: Typed, tmp_path: Path, passphrase: Path, home: Path
) -> None:
    saved = tmp_path / "keys"
    assert typed("keys", "export", "--out", saved, "--passphrase-file", passphrase)[0] == 0
    assert typed("keys", "export", "--out", saved, "--passphrase-file", passphrase)[0] == 2
    other = tmp_path / "other"
    words = ["--home", str(other), "--passphrase-file", str(passphrase)]
    assert main([*words, "keys", "import", str(saved)]) == 0
    for part in ("store", "chunks"):
        os.rename(home / part, other / part)
    assert main([*words, "play", recorded, "--out", str(tmp_path / "out")]) == 0
    assert (tmp_path / "out").read_bytes() == (tmp_path / "input").read_bytes()


def test_read_commands_work_while_recording(home: Path, typed: Typed, tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    command = [sys.executable, "-m", "node", "--home", str(home), "record", "--input", str(pipe)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as first:
        with open(pipe, "wb", buffering=0) as writing:
            writing.write(b"some bytes")
            assert first.stdout is not None
            assert "Recording session" in first.stdout.readline()
            _, listed, _ = typed("sessions")
            (row,) = listed["sessions"]
            assert row["state"] == "open"
            assert typed("verify", row["session"])[0] == 3
        assert first.wait(30) == 0
    assert typed("verify", row["session"])[0] == 0


DAMAGED = """
import io, json, os, sys
from contextlib import redirect_stdout
from importlib import import_module
from pathlib import Path
from node.cli import main, parser

home, session = sys.argv[1:]

def verified():
    with redirect_stdout(io.StringIO()) as said:
        code = main(["--home", home, "--json", "verify", session])
    return code == 0, code == 0 and json.loads(said.getvalue().splitlines()[-1])["valid"]

assert verified() == (True, True)  # from here on all that it needs is loaded
store = Path(home, "store", "data.mdb")
whole, page = store.read_bytes(), 4096
pages = [start for start in range(0, len(whole), page) if any(whole[start : start + page])]
for start in pages:
    store.write_bytes(whole[:start] + b"\\xa5" * page + whole[start + page :])
    if not (child := os.fork()):  # which may die of what is damaged
        done, valid = verified()
        sys.stderr.flush()
        os._exit(99 if done and not valid else 0)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) != 99, f"not valid, and exit code 0: {start}"
print(len(pages))
"""


def test_damaged_store_is_reported_without_traceback(recorded: str, home: Path) -> None:
    """Overwrite each page of the database in turn and run `verify`."""
    done = subprocess.run(
        [sys.executable, "-c", DAMAGED, str(home), recorded], capture_output=True, text=True, check=False
    )
    assert "Traceback" not in done.stderr, done.stderr
    assert done.returncode == 0
    assert int(done.stdout) > 5


@pytest.mark.parametrize(("command", "code"), [("verify", 0), ("sessions", 0), ("status", 3)])
def test_local_commands_start_without_trio(recorded: str, home: Path, command: str, code: int) -> None:
    words = ["--home", str(home), "--json", command, *([recorded] if command == "verify" else [])]
    probe = (
        f"import sys; from node.cli import main; code = main({words!r}); "
        "assert not {'trio', 'Xlib', 'asyncio'} & set(sys.modules); sys.exit(code)"
    )
    done = subprocess.run([sys.executable, "-c", probe], capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stderr


FOREIGN_TOR = '[tor]\nmode = "external"\nsocks = "127.0.0.1:9050"\nonion = "{}.onion:4001"'


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ('[network]\nrpc_reader = "{}"', "network.rpc_reader"),
        (f'[network]\nrpc_reader = "{{}}"\nrpc = "127.0.0.1:8545"\n{FOREIGN_TOR}', "network.rpc_reader"),
        ('[web]\nreader = "{}"', "web.reader"),
        (f'[web]\nreader = "{{}}"\nlisten = "127.0.0.1:8080"\n{FOREIGN_TOR}', "web.reader"),
    ],
)
def test_client_key_setting_requires_server_and_controllable_tor(
    settings: str, named: str, home: Path, typed: Typed
) -> None:
    (home / "config.toml").write_text(settings.format("A" * 52, "a" * 56))
    code, _, output = typed("run")
    assert code == 2
    assert named in output


def test_web_links_accounts_and_tokens_are_managed(home: Path, typed: Typed, passphrase: Path) -> None:
    assert typed("web", "link")[0] == 0, "a home is made with a page"
    (home / "config.toml").write_text("")
    code, _, output = typed("web", "link")
    assert (code, "under [web]" in output) == (2, True)
    (home / "config.toml").write_text('[web]\nlisten = "localhost:8080"\n')
    _, made, _ = typed("web", "link", "--role", "auditor")
    assert made["urls"][0].startswith("http://127.0.0.1:8080/link/")
    code, _, output = typed("web", "account", "add", "ann")
    assert (code, "--account-passphrase-file" in output) == (2, True)
    _, made, _ = typed("web", "account", "add", "ann", "--account-passphrase-file", passphrase)
    assert made["otpauth"].startswith("otpauth://totp/Lucid:ann@")
    assert typed("web", "account", "list")[1] == {"accounts": [{"name": "ann", "role": "observer"}]}
    assert typed("web", "account", "remove", "ann")[0] == 0
    assert typed("web", "account", "remove", "ann")[0] == 2
    token = typed("web", "token", "add", "t", "--scope", "pay")[1]["token"]
    _, listed, _ = typed("web", "token", "list")
    assert [(one["name"], one["scopes"]) for one in listed["tokens"]] == [("t", ["pay"])]
    assert token not in str(listed)
    assert typed("web", "token", "revoke", "t")[0] == 0
    assert typed("web", "token", "list")[1] == {"tokens": []}


def test_every_command_gets_power_cuts_or_has_a_reason() -> None:
    commands = [command.prog.partition(" ")[2] for command in parser().walk() if command.get_default("handler")]
    scripts = cut_commands.ALL_SCRIPTS
    lines = [line.partition(" ")[2] for script in scripts for line in script if not line.startswith("$")]
    cut = {max((name for name in commands if f"{line} ".startswith(f"{name} ")), key=len) for line in lines}
    excused = [name for rows in cut_commands.NOT_CUT.values() for row in rows for name in row.split(", ")]
    assert sorted([*cut, *cut_commands.CUT_BY_SCENARIOS, *excused]) == sorted(commands), (
        "see tests/system/cut_commands.py"
    )
