"""The `keys` commands: rotation, import, and testing an export before it is needed."""

import base64
import os
from pathlib import Path

import pytest
import trio

from consensus.ids import NO_NETWORK
from node.cli import main
from node.control.server import ControlServer
from node.exits import UnavailableError
from node.home.data_directory import Home
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.keys.key_export import import_export
from node.sessions.records import load
from node.store import Put
from node.store.chunks.files import ChunkFiles
from node.store.lmdb import LmdbStore
from node.store.reading import read_only
from node.tor.onion import reader_key
from node.wallet.eras import EraKeyFiles
from node.wallet.new_home import create_home, unlock_home
from node.wallet.passphrases import public_node_id
from node.wallet.vault import open_vault, seal_vault
from tests.node.backup.machines import Machine
from tests.node.command_line import Typed

pytestmark = pytest.mark.component


def findings(typed: Typed) -> dict[str, str]:
    """Return doctor's findings about the restore test, ignoring all others."""
    _, result, _ = typed("doctor")
    assert "restore drill" in result["checked"]
    return {one["check"]: one["mend"] for one in result["findings"] if one["check"] == "restore drill"}


def test_export_passes_check_until_rotation_outdates_it(
    recorded: str, typed: Typed, tmp_path: Path, passphrase: Path, home: Path
) -> None:
    with_phrase = ("--export-passphrase-file", passphrase)
    assert "has been tested" in findings(typed)["restore drill"]
    assert typed("keys", "export", "--out", tmp_path / "old", *with_phrase)[0] == 0
    code, result, _ = typed("keys", "drill", "--from", tmp_path / "old", *with_phrase)
    assert (code, result["ok"]) == (0, True)
    drill = result["drill"]
    assert (drill["generations"], drill["sessions"], drill["opened"], drill["faults"]) == (1, 1, 1, [])
    assert findings(typed) == {}
    assert typed("doctor")[1]["drill"] == drill

    code, result, _ = typed("keys", "rotate")
    assert (code, result["generations"]) == (0, 2)
    assert findings(typed) == {}, "nothing was recorded under the new key yet"
    code, result, _ = typed("record", "--input", tmp_path / "input")
    assert code == 0
    assert "newer key" in findings(typed)["restore drill"]
    code, result, _ = typed("keys", "drill", "--from", tmp_path / "old", *with_phrase)
    assert code == 1
    assert len(result["drill"]["faults"]) == 2, "the export is behind the vault, and lacks the second session's key"
    assert "failed" in findings(typed)["restore drill"]

    assert typed("keys", "export", "--out", tmp_path / "new", *with_phrase)[0] == 0
    code, result, _ = typed("keys", "drill", "--from", tmp_path / "new", *with_phrase)
    assert (code, result["drill"]["sessions"], result["drill"]["opened"]) == (0, 2, 2)
    assert findings(typed) == {}
    for session in (row["session"] for row in typed("sessions")[1]["sessions"]):
        assert typed("play", session, "--out", tmp_path / session)[0] == 0
        assert (tmp_path / session).read_bytes() == (tmp_path / "input").read_bytes()


def test_check_detects_foreign_keys_and_undecryptable_chunks(
    recorded: str, typed: Typed, tmp_path: Path, passphrase: Path, home: Path
) -> None:
    other = ["--home", str(tmp_path / "other")]
    assert main([*other, "init", "--insecure-plaintext-keys"]) == 0
    assert (
        main([*other, "--passphrase-file", str(passphrase), "keys", "export", "--out", str(tmp_path / "theirs")]) == 0
    )
    code, result, _ = typed("keys", "drill", "--from", tmp_path / "theirs", "--export-passphrase-file", passphrase)
    assert (code, result["drill"]["sessions"]) == (1, 0)
    assert all(part in str(result["drill"]["faults"]) for part in ("identity", "account", "master", "another key"))

    with read_only(home / "store") as reader:
        kept = load(reader, bytes.fromhex(recorded))  # type: ignore[arg-type]
    assert kept is not None
    files = ChunkFiles(home / "chunks")
    typed("keys", "export", "--out", tmp_path / "ours", "--export-passphrase-file", passphrase)
    drill = ("keys", "drill", "--from", tmp_path / "ours", "--export-passphrase-file", passphrase)
    files.path(kept.chunks[0].file).write_bytes(os.urandom(100))
    code, result, _ = typed(*drill)
    assert (code, result["drill"]["sessions"], result["drill"]["opened"]) == (1, 1, 0)
    assert "video/0" in result["drill"]["faults"][0]
    files.path(kept.chunks[0].file).unlink()
    code, result, _ = typed(*drill)
    assert (code, result["drill"]["opened"]) == (0, 1), "the next chunk that is here"


def test_export_restores_voting_keys_and_check_detects_their_absence(
    recorded: str, typed: Typed, tmp_path: Path, passphrase: Path, home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    phrase = ("--export-passphrase-file", passphrase)
    secrets = open_vault((home / "vault").read_bytes(), None)
    (tmp_path / "old").write_bytes(seal_vault(secrets, b"an old export's"))  # the format of release b870cf2
    (tmp_path / "phrase").write_text("an old export's")
    old = ("keys", "drill", "--from", tmp_path / "old", "--export-passphrase-file", tmp_path / "phrase")
    assert typed(*old)[0] == 0, "this home has never taken part in a network"
    made = EraKeyFiles(home / "eras", secrets.identity, NO_NETWORK).new_keys(5)
    code, result, _ = typed(*old)
    assert (code, "voting keys" in result["drill"]["faults"][0]) == (1, True)
    assert "voting keys" in findings(typed)["restore drill"]

    capsys.readouterr()
    words = ["--passphrase-file", str(tmp_path / "phrase"), "keys", "import", str(tmp_path / "old")]
    assert main(["--home", str(tmp_path / "earlier"), *words]) == 0
    assert "will register again" in capsys.readouterr().err

    assert typed("keys", "export", "--out", tmp_path / "new", *phrase)[0] == 0
    assert typed("keys", "drill", "--from", tmp_path / "new", *phrase)[0] == 0
    other = tmp_path / "restored"
    words = ["--home", str(other), "--passphrase-file", str(passphrase), "keys", "import", str(tmp_path / "new")]
    assert main(words) == 0
    restored = EraKeyFiles(other / "eras", secrets.identity, NO_NETWORK, era=5)
    assert restored.has_signed
    assert restored.keys_of(made.signing.public) == made
    assert open_vault((other / "vault").read_bytes(), passphrase.read_bytes().strip()) == secrets


@pytest.mark.parametrize(("words", "code"), [(["/gone"], 3), (["/"], 3), ([__file__], 2)])
def test_check_rejects_file_that_is_not_an_export(words: list[str], code: int, home: Path, typed: Typed) -> None:
    assert typed("keys", "drill", "--from", *words)[0] == code
    assert not (home / "drill").exists()


async def test_rotation_is_refused_while_daemon_runs(home: Path, typed: Typed) -> None:
    before = (home / "vault").read_bytes()
    async with trio.open_nursery() as nursery:
        await nursery.start(ControlServer(home).serve)
        code, _, stderr = await trio.to_thread.run_sync(typed, "keys", "rotate")
        nursery.cancel_scope.cancel()
    assert (code, "`lucid-node quit`" in stderr) == (3, True)
    assert (home / "vault").read_bytes() == before


def test_client_authorisation_key_is_generated_but_not_stored(home: Path, typed: Typed) -> None:
    before = sorted(home.iterdir()) if home.exists() else []
    code, made, _ = typed("keys", "reader")
    secret = base64.b32decode(made["secret"] + "====")
    assert (code, made["key"]) == (0, reader_key(secret))
    assert (sorted(home.iterdir()) if home.exists() else []) == before
    assert typed("keys", "reader")[1] != made


def test_import_update_adds_keys_from_newer_export(machine: Machine, tmp_path: Path) -> None:
    outdated = machine.clone("outdated")
    machine.run("keys", "rotate")
    machine.run("keys", "rotate", "--account")
    code, _, stderr = outdated.run("keys", "import", machine.home.vault)
    assert (code, "--update" in stderr) == (2, True)
    before = tmp_path / "before"
    before.write_bytes(outdated.home.vault.read_bytes())
    assert outdated.run("keys", "import", "--update", machine.home.vault).result["added"] == 2
    assert outdated.run("keys", "import", "--update", before).result["added"] == 0
    assert outdated.secrets == machine.secrets


def test_wrong_passphrase_error_names_the_file_and_its_option(typed: Typed, tmp_path: Path, passphrase: Path) -> None:
    locked = Home(tmp_path / "locked")
    at = ("--home", locked.path)
    other = tmp_path / "other"
    other.write_text("another passphrase\n")
    export = tmp_path / "export"
    assert typed("init", *at, "--passphrase-file", passphrase)[0] == 0
    both = ("--passphrase-file", passphrase, "--export-passphrase-file", other)
    assert typed("keys", "export", "--out", export, *at, *both)[0] == 0
    for command, tried, file, option in (
        (("check", "--from"), passphrase, export, "--export-passphrase-file"),
        (("check", "--from"), other, locked.vault, "--passphrase-file"),
        (("import", "--update"), other, locked.vault, "--vault-passphrase-file"),
        (("import", "--update"), passphrase, export, "--passphrase-file"),
    ):
        code, _, stderr = typed("keys", *command, export, *at, "--passphrase-file", tried)
        assert code == 3
        assert f"the passphrase in {tried} is wrong for {file} " in stderr
        assert f"with {option} FILE" in stderr


def test_key_export_given_as_network_file_is_reported_as_the_wrong_file(machine: Machine) -> None:
    code, _, stderr = machine.run("network", "join", machine.home.vault)
    assert (code, "check that it is the right file" in stderr, "UTF-8" in stderr) == (2, True, False)


def test_import_update_never_replaces_or_drops_a_key(machine: Machine) -> None:
    twin, stranger = machine.clone("twin"), machine.at("stranger")
    stranger.run("init", "--insecure-plaintext-keys")
    for one in (machine, twin):
        one.run("keys", "rotate", "--account")
    account = machine.secrets.address
    assert machine.run("keys", "import", "--update", twin.home.vault).code == 0
    assert (machine.secrets.address, twin.secrets.address in machine.secrets.accounts) == (account, True)
    for one in (machine, twin):
        one.run("keys", "rotate")
    vault = machine.home.vault.read_bytes()
    for file, cause in (
        (twin.home.vault, "rotated separately"),
        (stranger.home.vault, "another node"),
        (machine.home.settings, "not a key export"),
    ):
        code, _, stderr = machine.run("keys", "import", "--update", file)
        assert (code, cause in stderr, machine.home.vault.read_bytes()) == (2, True, vault)


def test_missing_index_key_is_reported_and_blocks_rotation(machine: Machine) -> None:
    async def note_unreadable() -> None:
        async with LmdbStore.open(machine.home.store) as store:
            await store.commit([Put(CATALOG, ("unreadable", b"key"), b"body")])

    machine.record()
    assert machine.run("status").result["keys_missing"] is False
    trio.run(note_unreadable)
    assert machine.run("status").result["keys_missing"] is True
    assert "vault.outdated" in [one["code"] for one in machine.run("doctor").result["findings"]]
    assert "import --update" in machine.run("keys", "drill", "--from", machine.home.vault).result["drill"]["faults"][0]
    code, _, stderr = machine.run("keys", "rotate")
    assert (code, "import --update" in stderr, len(machine.secrets.masters)) == (3, True, 1)
    assert machine.run("keys", "rotate", "--force").result["generations"] == 2


def test_changing_the_passphrase_keeps_the_keys(recorded, typed, home, passphrase, tmp_path):
    new = tmp_path / "new"
    new.write_text("a different horse entirely\n")
    keys = open_vault((home / "vault").read_bytes(), None)

    code, change, _ = typed("keys", "change-passphrase", "--new-passphrase-file", passphrase)
    assert (code, change["complete"]) == (0, True)
    assert typed("keys", "show")[0] == 2
    assert typed("keys", "change-passphrase", "--passphrase-file", passphrase, "--new-passphrase-file", new)[0] == 0

    assert open_vault((home / "vault").read_bytes(), b"a different horse entirely") == keys
    assert typed("keys", "show", "--passphrase-file", passphrase)[0] == 3
    assert typed("extract", recorded, "--out", tmp_path / "played", "--passphrase-file", new)[0] == 0
    assert (tmp_path / "played").read_bytes() == (tmp_path / "input").read_bytes()


def test_refused_passphrase_change_leaves_the_vault_unchanged(typed, home, passphrase, tmp_path):
    assert typed("keys", "change-passphrase", "--new-passphrase-file", passphrase)[0] == 0
    before = (home / "vault").read_bytes()
    wrong = tmp_path / "wrong"
    wrong.write_text("not the passphrase of this vault\n")
    short = tmp_path / "short"
    short.write_text("abc\n")
    for options, code, message in [
        (("--passphrase-file", wrong, "--new-passphrase-file", wrong), 3, "passphrase"),
        (("--passphrase-file", passphrase, "--new-passphrase-file", short), 2, "too short"),
        (("--passphrase-file", passphrase), 2, "--new-passphrase-file"),
    ]:
        result, output, _ = typed("keys", "change-passphrase", *options)
        assert result == code
        assert message in output["error"]
        assert (home / "vault").read_bytes() == before


def test_program_creates_unlocks_and_imports_a_data_directory(tmp_path: Path) -> None:
    first, second = Home(tmp_path / "first"), Home(tmp_path / "second")
    secrets = create_home(first, b"correct horse")
    assert unlock_home(first, b"correct horse") == secrets
    with pytest.raises(UnavailableError, match="passphrase"):
        unlock_home(first, b"wrong horse")
    assert not import_export(second, secrets, b"another phrase").has_voting_keys
    assert public_node_id(second) == public_node_id(first) == secrets.identity.public
