"""Export, verification and extraction as Python functions, and the warnings that the web UI shares with them."""

import json
import re
from pathlib import Path

import httpx
import pytest
import trio

from node.cli import main
from node.control.server import ControlServer, Request
from node.home.data_directory import Home
from node.proofs import bundles
from node.proofs.export import ExportRequest, export
from node.proofs.extract import ExtractRequest, extract
from node.proofs.verify import VerifyRequest, verify
from node.web.accounts import Accounts, Scope
from pipeline.sealing import writer
from tests.node.web.application import new_app

pytestmark = pytest.mark.component


def test_session_is_exported_verified_and_extracted_silently(recorded, home, tmp_path, capsys):
    capsys.readouterr()
    proof = tmp_path / "proof.tar"
    exported = export(Home(home), ExportRequest(bytes.fromhex(recorded), proof, with_chunks=True))
    assert (exported.session.hex(), exported.size) == (recorded, proof.stat().st_size)
    assert "joined no network" in exported.warnings.no_anchors
    assert verify(VerifyRequest(proof)).ok
    unanchored = verify(VerifyRequest(exported.session, require=("final", "chunks")), Home(home))
    assert (unanchored.valid, unanchored.ok, unanchored.checks.required) == (True, False, "final")
    extract(Home(home), ExtractRequest(proof, tmp_path / "copy", raw=True))
    assert (tmp_path / "copy").read_bytes() == (tmp_path / "input").read_bytes()
    changed = bytearray(proof.read_bytes())
    changed[len(changed) // 2] ^= 1
    proof.write_bytes(changed)
    assert not verify(VerifyRequest(proof)).valid
    assert capsys.readouterr() == ("", "")


def test_check_with_keys_finds_a_tail_of_other_content(recorded, home, tmp_path, monkeypatch, capsys):
    assert verify(VerifyRequest(recorded, with_keys=True), Home(home)).with_keys
    monkeypatch.setattr(writer, "_hashing", lambda plain, _hasher: plain)
    assert main(["--home", str(home), "--json", "record", "--input", str(tmp_path / "input")]) == 0
    forged = json.loads(capsys.readouterr().out.splitlines()[-1])["session"]
    assert verify(VerifyRequest(forged), Home(home)).ok
    result = verify(VerifyRequest(forged, with_keys=True), Home(home))
    assert (result.valid, result.with_keys, [fault.chunk for fault in result.faults]) == (False, False, ["video/0"])
    assert main(["--home", str(home), "verify", forged, "--with-keys"]) == 1
    assert "does not match a head that was signed during the recording" in capsys.readouterr().out


async def test_web_ui_shows_the_warnings_of_an_export(
    recorded: str, home: Path, typed, monkeypatch: pytest.MonkeyPatch
):
    async def no_annotations(_request: Request) -> dict[str, object]:
        return {"sessions": {}, "desks": []}

    control = ControlServer(home)
    for call in ("annotations", "desks", "anchors"):
        control.add(call, no_annotations)
    headers = {"authorization": f"Bearer {Accounts(Home(home).web).issue_token('all', frozenset(Scope))}"}
    transport = httpx.ASGITransport(new_app(Home(home)))
    path = f"/sessions/{recorded}"
    async with (
        trio.open_nursery() as nursery,
        httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1", headers=headers) as client,
    ):
        await nursery.start(control.serve)
        for alone in (await client.get(path), await client.get(f"{path}/export"), await client.post(f"{path}/link")):
            assert (alone.status_code, re.findall("replica|chain|storage node", alone.text)) == (200, [])
        network = home.with_name("club")
        await trio.to_thread.run_sync(typed, "network", "create", "club", "--mode", "sandbox", "--out", network)
        Home(home).network.write_bytes(network.read_bytes())
        first = (await client.get(f"{path}/export")).text
        link = (await client.post(f"{path}/link")).text
        german = (await client.get(f"{path}/export", headers={"accept-language": "de"})).text
        (Home(home).timestamps / recorded).mkdir(parents=True)
        (Home(home).timestamps / recorded / "damaged.tsr").write_bytes(b"damaged")
        monkeypatch.setattr(bundles, "check_records", lambda *_: "witnessed")
        monkeypatch.setattr(bundles, "finality_obstacle", lambda _home: "two voters are offline")
        second = (await client.get(f"{path}/export")).text
        downloads = [await client.get(f"/api/v1{path}/proof{query}") for query in ("", "?page=true", "?chunks=true")]
        nursery.cancel_scope.cancel()
    for download in downloads:
        given = json.loads(download.headers["lucid-warnings"])
        assert (given.keys(), given["not_final"]) == (
            {"no_anchors", "not_final", "timestamps"},
            "two voters are offline",
        )
    for text in (first, link):
        assert "This proof has no anchors" in text
        assert "No node has run in this data directory" in text
    assert "Dieser Nachweis enthält keine Anker" in german
    for warning in ("Damaged timestamps were left out", "is not final on the chain", "Two voters are offline"):
        assert warning not in first
        assert warning in second
