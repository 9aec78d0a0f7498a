"""The manual's web3.py program checks a recording's anchor on a running node, and follows new ones."""

import io
import sys
import tarfile
import tempfile
from pathlib import Path

import cbor2
import pytest
import trio

from tests.audit_programs import write_program
from tests.reservations import free_port
from tests.system.homes import Homes, typed, verified_as_final
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]


def forge(bundle: Path, out: Path, **changes: object) -> Path:
    """Write the files that the program reads, with other values in the manifest."""
    with tarfile.open(bundle) as original, tarfile.open(out, "w") as forged:
        forged.addfile(original.getmember("opening.cbor"), original.extractfile("opening.cbor"))
        signed = cbor2.load(original.extractfile("manifest.cbor"))
        data = cbor2.dumps(signed | {"body": cbor2.dumps(cbor2.loads(signed["body"]) | changes)})
        member = tarfile.TarInfo("manifest.cbor")
        member.size = len(data)
        forged.addfile(member, io.BytesIO(data))
    return out


async def test_anchor_is_checked_and_new_ones_are_followed() -> None:
    with tempfile.TemporaryDirectory(prefix="au") as name:
        folder, homes = Path(name), Homes(Path(name))
        homes.make([0, 1], "slot_s=1", "hour_slots=3", "era_hours=3", "rank_ms=100", "vote_ms=650")
        home, rpc, bundle, notes = homes.path(1), f"127.0.0.1:{free_port()}", folder / "proof.tar", folder / "notes"
        homes.set(1, f'[network]\nrpc = "{rpc}"\n')
        notes.write_text("to be recorded")
        program = [sys.executable, "-I", write_program("anchors.py", folder), f"http://{rpc}"]
        async with homes.daemon(0), homes.daemon(1), trio.open_nursery() as nursery:
            await homes.met([0, 1])
            await verified_as_final(home, (await typed(home, "record", "--input", str(notes)))["session"])
            await typed(home, "export", "last", "--out", str(bundle))
            (row,) = (await typed(home, "sessions"))["sessions"]

            for changes, verdict in (({"ended": 1}, "DIFFERENT: "), ({"session": bytes(32)}, "No anchor ")):
                forged = forge(bundle, folder / "forged.tar", **changes)
                done = await trio.run_process([*program, forged], capture_stderr=True, check=False)
                assert (done.returncode, done.stderr.decode()[: len(verdict)]) == (1, verdict), done.stderr.decode()

            said = folder / "said"
            with said.open("wb") as out:
                command = [*program, bundle, "--follow"]
                await nursery.start(lambda task_status: trio.run_process(command, stdout=out, task_status=task_status))
            await awaited("the verdict", said.read_text)
            assert f"was anchored in block {row['chain']['closed']['block']}, on " in said.read_text()
            later = (await typed(home, "record", "--input", str(notes)))["session"]
            await awaited("the new anchor", lambda: f"anchors session {later}." in said.read_text())
            assert len(said.read_text().splitlines()) == 2
            nursery.cancel_scope.cancel()
