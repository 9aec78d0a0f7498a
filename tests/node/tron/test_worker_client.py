"""The TRON worker process and its broadcasts, on a sandbox that drops transactions, forks and lies."""

import os
import signal
from pathlib import Path

import pytest
import trio

from consensus.ids import Address, Digest
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UnavailableError, UsageError
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.sandbox.process import sandbox
from node.tron.outbox import TronOutbox
from node.tron.responses import OutcomeState
from node.tron.transactions import SignedTransaction, TrxTransfer, draft, txid
from node.tron.worker_client import Tron, create_client, tron
from tests.node.tron.relay import relay as copy_both_ways
from tests.system.waiting import PATIENCE_S

pytestmark = pytest.mark.component
PAYEE = Address(b"\7" * 20)


async def relay(port: int, *, task_status: trio.TaskStatus[str]) -> None:
    """Serve a second URL for the same sandbox."""

    async def serve(stream: trio.SocketStream) -> None:
        async with stream, await trio.open_tcp_stream("127.0.0.1", port) as box:
            await copy_both_ways(stream, box)

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    task_status.started(f"http://127.0.0.1:{listener.socket.getsockname()[1]}")
    await trio.serve_listeners(serve, [listener])


async def test_lost_forked_and_falsified_data_is_detected_and_recovered(tmp_path: Path) -> None:
    async with sandbox(tmp_path, lag=3) as box, trio.open_nursery() as nursery:
        other = await nursery.start(relay, int(box.url.rpartition(":")[2]))
        async with tron([box.url, other], None, may_be_plain=True) as asked:
            assert await asked.genesis() == box.genesis
            assert not asked.alone
            await box.fault("wallet/getblock", change={"blockID": "00" * 8 + "ee" * 24})
            with pytest.raises(UnavailableError, match=f"disagree.*{other.removeprefix('http://')}"):
                await asked.head()

            newest, me = await asked.newest(), address_of(box.faucet)
            raw = draft(TrxTransfer(me, PAYEE, 5_000_000), newest.ref, newest.time, newest.time + 600_000)
            signed = SignedTransaction(raw, (sign_digest(box.faucet, txid(raw)),))
            outbox = TronOutbox(MemoryStore(), asked, EventLog(level="error"))
            await outbox.put({(b"x",): signed})
            await box.fault("wallet/broadcasthex", lost=True, times=2)
            assert await outbox.settle() == 1
            assert not (await asked.account(PAYEE)).exists
            assert await outbox.settle() == 1
            assert (await asked.account(PAYEE)).sun == 5_000_000

            worker = asked.worker
            assert worker is not None
            async with trio.open_nursery() as killing:
                for _ in range(20):  # the worker dies during these requests, which are retried
                    killing.start_soon(asked.account, PAYEE)
                os.kill(worker.pid, signal.SIGKILL)
            assert asked.deaths == 1

            await box.fork(1)
            assert not (await asked.account(PAYEE)).exists
            assert await outbox.settle() == 1
            await box.mine(3)
            assert await outbox.settle() == 0
            (done,) = await outbox.wait_all([(b"x",)])
            assert (done.state, done.fee) == (OutcomeState.SOLID, 1_100_000)
            assert (await asked.account(PAYEE)).sun == 5_000_000
            pid = asked.worker.pid if asked.worker else 0
        assert not Path(f"/proc/{pid}").exists()
        nursery.cancel_scope.cancel()


async def test_worker_startup_failure_is_reported_to_callers() -> None:
    asked = Tron(["http://127.0.0.1:1"], None)
    asked._module = "node.tron.nowhere"

    async def run() -> None:
        with pytest.raises(UnavailableError, match="exited 3 times before it was ready"):
            await asked.run()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        with (
            trio.fail_after(PATIENCE_S),
            pytest.raises(UnavailableError, match="talks to TRON exited 3 times before it was ready"),
        ):
            await asked.newest()


async def test_wrong_tron_network_is_rejected(tmp_path: Path) -> None:
    async with sandbox(tmp_path) as box, trio.open_nursery() as nursery:
        asked = create_client([box.url], None, may_be_plain=True, genesis=Digest(bytes(32)))
        nursery.start_soon(asked.run)
        for _ in range(2):
            with pytest.raises(UsageError, match="another TRON network"):
                await asked.prices()
        nursery.cancel_scope.cancel()


async def test_leftover_nodes_of_another_chain_are_never_believed(tmp_path: Path) -> None:
    async with sandbox(tmp_path / "ours") as ours, sandbox(tmp_path / "other", height=1_000) as other:
        assert ours.genesis != other.genesis
        urls = [box.url for box in (ours, other)] + [(await box.front("full")).url for box in (ours, other)]
        asked = create_client(urls, None, may_be_plain=True, genesis=ours.genesis)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(asked.run)
            assert (await asked.newest()).ref.number < 100
            await ours.fault(status=503, times=1_000)
            with pytest.raises(UnavailableError, match="belongs to another TRON network"):
                await asked.newest()
            nursery.cancel_scope.cancel()
