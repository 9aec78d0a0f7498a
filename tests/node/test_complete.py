"""Commands that report on stored data exit with 0 only if the result is complete, and never export damaged data."""

import shutil
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from consensus.records import pack, unpack
from node.control.server import ControlServer, Request
from node.exits import UnavailableError
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.sessions.records import Row
from node.store import Delete, Put
from node.wallet.vault import open_vault, seal_vault
from node.web.accounts import Accounts, Scope
from tests.node.backup.machines import files_in, flip_a_bit
from tests.node.command_line import Typed
from tests.node.web.application import new_app
from tests.node.web.clients import bearer

pytestmark = pytest.mark.component


def commit(home: Path, *changes: Put | Delete) -> None:
    async def run() -> None:
        async with open_store(Home(home)) as store:
            await store.commit(changes)

    trio.run(run)


def last_row(home: Path, session: str) -> tuple[tuple[Any, ...], Row]:
    async def run() -> tuple[tuple[Any, ...], Row]:
        async with open_store(Home(home)) as store:
            key, value = [row async for row in store.scan("chunks", (bytes.fromhex(session),))][-1]
            return key, unpack(Row, value)

    return trio.run(run)


@pytest.mark.parametrize("damage", [flip_a_bit, Path.unlink])
def test_export_refuses_damaged_chunk(recorded: str, typed: Typed, home: Path, tmp_path: Path, damage) -> None:
    damage(max(home.glob("chunks/*/*")))
    recipient = typed("keys", "show")[1]["identity"]
    for options in (
        ["--with-chunks"],
        ["--with-chunks", "--page"],
        ["--with-chunks", "--in-page"],
        ["--to", recipient],
    ):
        code, _, stderr = typed("export", recorded, *options, "--out", tmp_path / "proof.html")
        assert (code, "lucid-node scrub" in stderr, list(tmp_path.glob("proof*"))) == (1, True, [])
    assert typed("export", recorded, "--out", tmp_path / "proof.tar")[0] == 0, "the records are intact"


def test_export_refuses_damaged_records(recorded: str, typed: Typed, home: Path, tmp_path: Path) -> None:
    key, row = last_row(home, recorded)
    commit(home, Put("chunks", key, pack(replace(row, chunk=replace(row.chunk, plain=row.chunk.plain ^ 1)))))
    code, _, stderr = typed("export", recorded, "--out", tmp_path / "proof.tar")
    assert (code, "are damaged" in stderr, (tmp_path / "proof.tar").exists()) == (1, True, False)


@pytest.mark.parametrize("daemon", ["repairs", "fails", "only claims to"])
async def test_export_play_and_api_request_chunk_repair_and_recheck(
    recorded: str, typed: Typed, home: Path, tmp_path: Path, daemon: str
) -> None:
    network = ("network", "create", "t", "--mode", "devnet", "--transport", "loopback", "--out", tmp_path / "network")
    assert typed(*network, "--bootstrap", "/ip4/127.0.0.1/tcp/1")[0] == 0, "only a network has replicas"
    file = max(home.glob("chunks/*/*"))
    intact, asked = file.read_bytes(), list[Mapping[str, Any]]()

    async def restore(request: Request) -> Mapping[str, Any]:
        asked.append(request.args)
        if daemon == "fails":
            raise UnavailableError("its holders are offline")
        if daemon == "repairs":
            file.write_bytes(intact)
        return {"chunks": 1}

    def rot() -> None:
        file.write_bytes(intact)
        flip_a_bit(file)

    control, is_repaired = ControlServer(home), daemon == "repairs"
    control.add("restore", restore)
    transport = httpx.ASGITransport(new_app(Home(home)))
    async with trio.open_nursery() as nursery, httpx.AsyncClient(transport=transport) as client:
        await nursery.start(control.serve)
        for words in (["export", "--with-chunks"], ["play"]):
            rot()
            out = tmp_path / words[0]
            code, _, stderr = await trio.to_thread.run_sync(typed, *words, recorded, "--out", out)
            assert (code, out.exists()) == ((0, True) if is_repaired else (1, False))
            assert ("its holders are offline" in stderr) == (daemon == "fails")
        rot()
        url = f"http://127.0.0.1:8080/api/v1/sessions/{recorded}/proof?chunks=true"
        response = await client.get(url, headers=bearer(Accounts(Home(home).web), Scope.READ_PROOFS))
        nursery.cancel_scope.cancel()
    assert asked == [{"session": recorded, "verify": True}] * 3
    if is_repaired:
        assert response.content == (tmp_path / "export").read_bytes()
        assert (tmp_path / "play").read_bytes() == (tmp_path / "input").read_bytes()
        assert typed("verify", tmp_path / "export")[0] == 0
    else:
        assert (response.is_error, "is damaged" in response.text) == (True, True)


def test_scrub_and_keys_drill_fail_if_store_has_lost_sessions(
    recorded: str, typed: Typed, home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(home / "store", tmp_path / "older")
    typed("record", "--input", tmp_path / "input")
    shutil.rmtree(home / "store")
    assert typed("keys", "drill", "--from", home / "vault")[0] == 3
    (tmp_path / "older").rename(home / "store")
    monkeypatch.setattr("time.sleep", lambda _seconds: None)
    code, result, _ = typed("scrub")
    assert (code, result["valid"], result["complete"]) == (3, False, False)
    assert (typed("recover")[0], typed("scrub")[0]) == (0, 0)


def test_recover_fails_for_a_damaged_store_without_a_redo_log(recorded: str, typed: Typed, home: Path) -> None:
    (home / "store" / "data.mdb").write_bytes(b"\xff" * 50_000)
    (home / "redo").unlink()
    shutil.rmtree(home / "chunks")
    code, result, _ = typed("recover")
    assert (code, Path(result["damaged_store"]).exists()) == (1, True)


def test_export_without_voting_keys_is_written_but_exits_1(
    typed: Typed, home: Path, passphrase: Path, tmp_path: Path
) -> None:
    (home / "eras").mkdir(exist_ok=True)
    (home / "eras" / "seed").write_bytes(bytes(100))
    code, result, _ = typed("keys", "export", "--out", tmp_path / "keys", "--export-passphrase-file", passphrase)
    assert (code, result["complete"], (tmp_path / "keys").exists()) == (1, False, True)


def test_import_keeps_voting_keys_missing_from_export(
    typed: Typed, home: Path, passphrase: Path, tmp_path: Path
) -> None:
    opens = ("--passphrase-file", passphrase)
    typed("keys", "export", "--out", tmp_path / "whole", *opens)
    (tmp_path / "old").write_bytes(seal_vault(open_vault((home / "vault").read_bytes(), None), None))
    (home / "vault").unlink()
    assert typed("keys", "import", tmp_path / "old", *opens)[0] == 0
    assert typed("keys", "drill", "--from", tmp_path / "whole", *opens)[0] == 0


def test_delete_unknown_keeps_recoverable_files(recorded: str, typed: Typed, home: Path, tmp_path: Path) -> None:
    key, row = last_row(home, recorded)  # the recorder was killed between sealing this chunk and recording it
    commit(home, Delete("chunks", key), Delete("files", (row.chunk.file,)), Delete("manifests", key[:1]))
    before = files_in(home / "chunks")
    code, result, _ = typed("delete", "--unknown", "--yes")
    assert (code, result["files"], result["kept"], files_in(home / "chunks")) == (1, 0, 1, before)


def test_delete_unknown_deletes_only_what_was_confirmed(
    recorded: str, typed: Typed, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.rmtree(home / "store")
    (home / "redo").unlink()
    late = max(home.glob("chunks/*/*"))
    before = files_in(home / "chunks")
    late.rename(home / "late")
    monkeypatch.setattr("node.text.console.Console.confirm", lambda *_, **__: bool((home / "late").rename(late)))
    assert (typed("delete", "--unknown")[0], files_in(home / "chunks")) == (3, before)
