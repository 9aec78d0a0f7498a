"""A recording is anchored despite kills of the daemon and its execution worker, then verified offline from a bundle."""

import os
import shutil
import signal
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from web3 import HTTPProvider, Web3

from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.sessions.onchain.former_rows import FORMER, evidence_key
from node.sessions.read_home import open_for_reading
from node.virtual_desktops.x_server import virtual_display
from pipeline.proofs.archive import entries
from tests.reservations import free_port
from tests.system.homes import Homes, Reply, poll_until, typed, verified_as_final
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]


async def anchors(home: Path, holds: Callable[[Reply], bool]) -> Reply:
    """Wait until the daemon's `anchors` response meets the condition, and return it."""
    return (await poll_until(home, holds, "anchors"))[-1]


def workers(daemon: int) -> list[int]:
    """Return the PIDs of a daemon's execution workers."""
    pids = []
    for folder in Path("/proc").iterdir():
        if folder.name.isdecimal():
            try:
                words = (folder / "cmdline").read_bytes().split(b"\0")
                parent = int((folder / "stat").read_text().rpartition(")")[2].split()[1])
            except OSError:
                continue
            if parent == daemon and b"node.chain.worker" in words:
                pids.append(int(folder.name))
    return pids


def has_saved_anchors(home: Home, session: str) -> bool:
    with open_for_reading(home.records) as reader:
        return reader.get(FORMER, evidence_key(joined_network(home).network, bytes.fromhex(session))) is not None


async def test_excerpt_has_the_anchors_of_its_session() -> None:
    with tempfile.TemporaryDirectory(prefix="an") as name:
        homes = Homes(Path(name))
        homes.make(range(1), "slot_s=1", "hour_slots=3", "era_hours=3", "rank_ms=100", "vote_ms=650")
        home, auditor, excerpt, phrase = homes.path(0), Path(name, "auditor"), f"{name}/part.tar", f"{name}/phrase"
        await trio.Path(phrase).write_text("correct horse battery staple")
        async with homes.daemon(0), virtual_display(320, 240) as display:
            made = await typed(home, "record", "--display", display, "--duration", "2s")
            whole = await verified_as_final(home, made["session"])
            export = ("export", "last", "--include", "0:00-end", "--playable-passphrase-file", phrase)
            await typed(home, *export, "--anchored", "--out", excerpt)
            await awaited("anchors for the backups", lambda: has_saved_anchors(Home(home), made["session"]))
        verify = ("verify", excerpt, "--excerpt", "--passphrase-file", phrase)
        checked = await typed(auditor, *verify, "--network", str(home / "network"), "--require", "final")
        assert (checked["anchored"], checked["opened"], checked["closed"]) == (
            "final",
            whole["opened"],
            whole["closed"],
        )
        assert checked["excerpt"]["disclosed"]["video"]
        assert (await typed(auditor, *verify))["anchored"] == "unchecked"


async def test_anchoring_survives_kills_and_verifies_with_network_file() -> None:
    """Epochs last 3 s. Node 0 is the fallback proposer, and node 1 records."""
    with tempfile.TemporaryDirectory(prefix="an") as name:
        homes, folder = Homes(Path(name)), Path(name)
        homes.make(range(2), "slot_s=1", "hour_slots=3", "era_hours=3", "rank_ms=100", "vote_ms=650")
        server, home, source = homes.path(0), homes.path(1), folder / "input"
        source.write_bytes(os.urandom(2_000_000))
        rpc = f"127.0.0.1:{free_port()}"
        homes.set(1, f'[network]\nrpc = "{rpc}"\n')
        async with homes.daemon(0):
            async with homes.daemon(1, is_forked=False) as running:  # its worker must die with it
                await homes.met([0, 1])
                await anchors(home, lambda reply: int(reply["wei"] or 0) > 0)
                made = await typed(home, "record", "--input", str(source))
                session = made["session"]
                await awaited("a process that executes", lambda: workers(running.pid))  # the worker may be restarting
                (worker,) = workers(running.pid)
                os.kill(worker, signal.SIGKILL)
                await anchors(
                    home, lambda reply: reply["sessions"].get(session, {}).get("state") in {"anchored", "final"}
                )
                running.signal(signal.SIGKILL)
                await running.wait()
            await awaited("end of its worker", lambda: not workers(running.pid))
            shutil.rmtree(home / "chain")  # simulate losing the chain data
            async with homes.daemon(1):
                final = await anchors(home, lambda reply: reply["sessions"].get(session, {}).get("state") == "final")
                assert "chain.replayed" in (home / "log").read_text()
                opened = final["sessions"][session]["opened"]["block"]
                assert opened <= final["sessions"][session]["closed"]["block"]

                bundle, network = folder / "bundle.tar", folder / "network"
                await verified_as_final(home, session)
                await typed(home, "export", session, "--out", str(bundle), "--with-chunks", "--anchored")
                web3 = Web3(HTTPProvider(f"http://{rpc}"))
                head = await trio.to_thread.run_sync(web3.eth.get_block, "finalized")
                assert opened <= head["number"] <= await trio.to_thread.run_sync(lambda: web3.eth.block_number)
                (row,) = (await typed(home, "sessions"))["sessions"]
                assert (row["chain"]["state"], row["chain"]["opened"]["block"]) == ("final", opened)
                (seen,) = (await typed(server, "sessions", "--chain", "--hours", "1000"))["sessions"]
                assert (seen["session"], seen["owner"], seen["state"]) == (session, final["account"], "closed")
            shutil.rmtree(home / "store")  # records are rebuilt from `redo`, the anchor calls only from the chain
            shutil.rmtree(home / "chain")
            async with homes.daemon(1):
                await verified_as_final(home, session)

        shutil.copyfile(home / "network", network)
        auditor = folder / "auditor"
        checked = await typed(auditor, "verify", str(bundle), "--network", str(network), "--require", "final")
        assert (checked["anchored"], checked["trust"], checked["opened"]["slot"] > 0) == ("final", "genesis", True)
        unchecked = await typed(auditor, "verify", str(bundle))
        assert (unchecked["valid"], unchecked["anchored"]) == (True, "unchecked")

        whole = bytearray(bundle.read_bytes())
        (evidence,) = (bytes(entry.data) for entry in entries(memoryview(bytes(whole))) if entry.name == "anchors.cbor")
        whole[bytes(whole).index(evidence) + len(evidence) // 2] ^= 1
        bundle.write_bytes(whole)
        refused = await typed(auditor, "verify", str(bundle), "--network", str(network), expected=1)
        assert [fault["part"] for fault in refused["faults"]] == ["anchors"]
