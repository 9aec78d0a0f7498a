"""The payload execution worker: requests, rejections, and restart without loss of state after a crash."""

import os
import resource
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
import trio

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.blocks.payload import GRANT_GWEI, PayloadAttributes
from consensus.ids import Address, Digest
from consensus.replicas.session_events import BUSY, IDLE
from node.chain.contract_calls import SessionOpenedLog, decode_anchor_event, open_session
from node.chain.execution.transactions import hash_of, sign
from node.chain.executor import Executor, PayloadRefusedError, WorkerCrashedError
from node.exits import UnavailableError
from node.runtime import worker_rpc
from tests.consensus.worlds import named
from tests.node.chain.branches import ME, SECRET, SPEC, terms

pytestmark = pytest.mark.component


def opening(nonce: int, number: int = 0) -> bytes:
    order = open_session(number.to_bytes(16, "big"), bytes(32), bytes(32))
    return sign(SECRET, SPEC.chain_id, nonce, order.to, order.data, order.gas)


def run_with_executor(folder: Path, work: Callable[[Executor], Awaitable[None]]) -> Executor:
    """Start an executor, run `work` against it and shut it down."""
    made = Executor(folder, SPEC)

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            await nursery.start(made.run)
            await work(made)
            nursery.cancel_scope.cancel()

    trio.run(main)
    return made


async def build_second_payload(on: Executor, transactions: int = 0) -> tuple[Digest, bytes]:
    """Execute a first payload that grants coins, then build (but do not execute) a second one that opens sessions."""
    first, payload = await on.build(terms(GENESIS_PAYLOAD, 1, ME), [])
    await on.validate(terms(GENESIS_PAYLOAD, 1, ME), first, payload)
    return await on.build(terms(first, 2), [opening(nonce, nonce) for nonce in range(transactions)])


def test_payload_is_built_validated_and_queried(tmp_path: Path) -> None:
    async def work(on: Executor) -> None:
        name, payload = await build_second_payload(on, 2)
        first = (await on.build(terms(GENESIS_PAYLOAD, 1, ME), []))[0]
        assert payload[:1] == BUSY
        await on.validate(terms(first, 2), name, payload)
        await on.follow(name)
        assert await on.locations([hash_of(opening(1, 1)), bytes(32)]) == [(name, 2, SPEC.began_s + 10, True), None]
        known = await on.account(name, ME)
        assert (known.nonce, (await on.account(GENESIS_PAYLOAD, ME)).nonce) == (2, 0)
        assert GRANT_GWEI * 10**9 - 10**12 < known.wei < GRANT_GWEI * 10**9
        opened = [decode_anchor_event(log) for receipt in await on.receipts(name) for log in receipt.logs]
        assert [one.owner for one in opened if isinstance(one, SessionOpenedLog)] == [ME, ME]
        assert await on.call(name, Address(bytes(19) + b"\x99"), b"") == b""
        idle, empty = await on.build(terms(name, 3), [b"no transaction"])
        assert empty[:1] == IDLE
        await on.validate(terms(name, 3), idle, empty)
        await on.follow(GENESIS_PAYLOAD)
        assert await on.locations([hash_of(opening(1, 1))]) == [None]

    run_with_executor(tmp_path, work)


def test_invalid_payload_is_distinguished_from_unknown_parent(tmp_path: Path) -> None:
    async def work(on: Executor) -> None:
        name, payload = await build_second_payload(on, 1)
        first = (await on.build(terms(GENESIS_PAYLOAD, 1, ME), []))[0]
        wrong: list[tuple[PayloadAttributes, Digest, bytes, str]] = [
            (terms(first, 3), name, payload, "timestamp differs"),
            (terms(first, 2, ME), name, payload, "grants differ"),
            (terms(named(77), 2), name, payload, "the wrong parent"),
            (terms(first, 2), named(5), payload, "hash differs"),
            (terms(first, 2), name, IDLE + payload[1:], "idle or busy marker"),
            (terms(first, 2), name, BUSY + b"\xc0", "not a valid block"),
            (terms(first, 2), name, b"", "not a valid block"),
        ]
        for of, called, data, reason in wrong:
            with pytest.raises(PayloadRefusedError, match=reason):
                await on.validate(of, called, data)
            assert not await on.knows(name)
        with pytest.raises(KeyError):
            await on.build(terms(named(77), 2), [])
        await on.validate(terms(first, 2), name, payload)

    run_with_executor(tmp_path, work)


def test_repeated_kills_lose_no_results_or_requests(tmp_path: Path) -> None:
    """Send SIGKILL at random times while blocks of ten openings are built and imported."""
    dice = Random(5)

    async def killing(on: Executor, over: trio.Event) -> None:
        while not over.is_set():
            answered = on._number - len(on._waiting)
            while on._number - len(on._waiting) == answered and not over.is_set():
                await trio.sleep(0.01)  # wait for a response, so that no request is blamed for the kills
            await trio.sleep(dice.uniform(0, 0.15))
            if on.worker is not None:
                with suppress(ProcessLookupError):  # the previous kill has not been noticed yet
                    os.kill(on.worker.pid, signal.SIGKILL)

    async def work(on: Executor) -> None:
        over = trio.Event()
        async with trio.open_nursery() as nursery:
            name = (await on.build(terms(GENESIS_PAYLOAD, 1, ME), []))[0]
            await on.validate(
                terms(GENESIS_PAYLOAD, 1, ME), name, (await on.build(terms(GENESIS_PAYLOAD, 1, ME), []))[1]
            )
            nursery.start_soon(killing, on, over)
            for slot in range(2, 12):
                calls = [opening(nonce, nonce) for nonce in range(10 * (slot - 2), 10 * (slot - 1))]
                made, payload = await on.build(terms(name, slot), calls)
                await on.validate(terms(name, slot), made, payload)
                await on.validate(terms(name, slot), made, payload)  # idempotent, as a retry after a crash requires
                assert await on.knows(made)
                name = made
            over.set()
        assert (await on.account(name, ME)).nonce == 100

    made = run_with_executor(tmp_path, work)
    assert made.deaths >= 2

    async def again(on: Executor) -> None:
        name, payload = await build_second_payload(on, 10)
        await on.replay(payload)
        assert await on.knows(name)

    run_with_executor(tmp_path, again)


def test_request_that_keeps_crashing_worker_fails_and_next_succeeds(
    tmp_path: Path,
) -> None:
    async def work(on: Executor) -> None:
        name, payload = await build_second_payload(on, 100)
        first = (await on.build(terms(GENESIS_PAYLOAD, 1, ME), []))[0]

        async def kill() -> None:
            while True:  # kill it right after each restart, long before it executes a hundred openings
                await trio.sleep(0.005)
                if on._is_up and on.worker is not None:
                    with suppress(ProcessLookupError):  # the previous kill has not been noticed yet
                        os.kill(on.worker.pid, signal.SIGKILL)

        on_built = on.deaths
        async with trio.open_nursery() as nursery:
            nursery.start_soon(kill)
            with pytest.raises(WorkerCrashedError, match="exited 3 times while handling this request"):
                await on.validate(terms(first, 2), name, payload)
            nursery.cancel_scope.cancel()
        assert on.deaths - on_built >= worker_rpc.LIVES_MAX
        await on.validate(terms(first, 2), name, payload)
        assert await on.knows(name)

    run_with_executor(tmp_path, work)


def test_worker_that_cannot_start_stops_daemon_with_message(tmp_path: Path) -> None:
    (tmp_path / "chain").write_text("in the way")
    with pytest.raises(ExceptionGroup) as caught:
        run_with_executor(tmp_path / "chain", lambda on: on.follow(GENESIS_PAYLOAD))
    assert caught.group_contains(UnavailableError, match="exited 3 times before it was ready")


@pytest.mark.real_start
def test_worker_exits_when_executor_stops(tmp_path: Path) -> None:
    pids = []

    async def work(on: Executor) -> None:
        await on.knows(GENESIS_PAYLOAD)
        assert on.worker is not None
        pids.append(on.worker.pid)

    run_with_executor(tmp_path, work)
    assert not Path(f"/proc/{pids[0]}").exists()


def test_worker_resumes_after_sigstop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def work(on: Executor) -> None:
        await on.knows(GENESIS_PAYLOAD)
        assert on.worker is not None
        on.worker.signal(signal.SIGSTOP)
        name, _ = await build_second_payload(on)
        assert not await on.knows(name)
        assert on.deaths == 0

    monkeypatch.setattr(worker_rpc, "STOPPED_S", 0.1)
    run_with_executor(tmp_path, work)


def test_full_disk_raises_oserror_and_changes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def work(on: Executor) -> None:
        name, payload = await build_second_payload(on, 3)
        first = (await on.build(terms(GENESIS_PAYLOAD, 1, ME), []))[0]
        assert on.worker is not None
        usual = resource.prlimit(on.worker.pid, resource.RLIMIT_FSIZE, (4096, resource.RLIM_INFINITY))
        with pytest.raises(OSError, match=r".+"):
            await on.validate(terms(first, 2), name, payload)
        resource.prlimit(on.worker.pid, resource.RLIMIT_FSIZE, usual)
        assert not await on.knows(name)
        await on.validate(terms(first, 2), name, payload)

    monkeypatch.setattr(worker_rpc, "LIVES_MAX", 9)
    run_with_executor(tmp_path, work)
