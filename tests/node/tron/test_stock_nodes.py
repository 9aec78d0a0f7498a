"""Scans and outcomes on nodes that are pruned, unindexed, limited or configured as java-tron is by default."""

from functools import partial
from pathlib import Path

import httpx
import pytest
from trio.testing import MockClock

from consensus.ids import Digest, Millis
from node.exits import UnavailableError
from node.runtime.nursery import run_concurrently
from node.tor.http import HttpError
from node.tron.nodes.quorum import BroadcastRefusedError, TronNodes
from node.tron.responses import Outcome, OutcomeState
from node.tron.transactions import SignedTransaction
from tests.node.tron.java_tron import DAY, OURS, SOLID, USDT, JavaTron, quorum_of, time_of, transfer_in

FIRST, END = SOLID - 31 * DAY, SOLID - DAY
OUR_BLOCKS = (FIRST - 1, FIRST, FIRST + 5_000, FIRST + 30_000, END - 1, END)
UNKNOWN = Digest(b"\x77" * 32)
PAST, FUTURE = time_of(SOLID - 100), time_of(SOLID + 100)


async def scan(nodes: TronNodes, end: int = END) -> tuple[int, ...]:
    return tuple(log.block for log in await nodes.logs(USDT, [OURS], Millis(time_of(FIRST) - 1), time_of(end)))


async def test_unused_chain_parameters_are_ignored(autojump_clock: MockClock) -> None:
    async with quorum_of(JavaTron()) as nodes:
        assert (await nodes.prices())[:3] == (100, 1_000, 0)


async def test_month_is_scanned_on_a_lite_node_without_asking_for_pruned_blocks(autojump_clock: MockClock) -> None:
    lite = JavaTron(first_block=FIRST - 5, is_lite=True, ours=OUR_BLOCKS)
    async with quorum_of(lite) as nodes:
        assert await scan(nodes) == OUR_BLOCKS[1:-1]
    assert min(lite.blocks_asked) >= lite.first_block
    assert len(lite.ranges) == 173
    assert lite.asked.total() < 370


async def test_concurrent_scans_share_searches_and_samples(autojump_clock: MockClock) -> None:
    node = JavaTron()
    async with quorum_of(node) as nodes:
        queries = [(USDT, [bytes([topic]) * 32], time_of(FIRST), time_of(FIRST + 100_000)) for topic in range(4)]
        await run_concurrently(*[partial(nodes.logs, *query) for query in queries])
    assert len(node.ranges) == 4 * 20
    assert node.asked.total() < 4 * 20 + 60


async def test_scan_may_end_just_after_the_solid_block(autojump_clock: MockClock) -> None:
    async with quorum_of(JavaTron(ours=(SOLID,))) as nodes:
        assert len(await nodes.logs(USDT, [OURS], time_of(SOLID - 9), Millis(time_of(SOLID) + 1))) == 1


async def test_pruned_period_is_refused_with_the_oldest_block(autojump_clock: MockClock) -> None:
    async with quorum_of(JavaTron(first_block=FIRST + 1)) as nodes:
        with pytest.raises(UnavailableError, match=rf"pruned the blocks before block {FIRST + 1} of 20.* full node"):
            await scan(nodes)


@pytest.mark.parametrize(
    "gap", [range(FIRST + 1), range(FIRST + 7_000, FIRST + 12_001), range(FIRST + 19_990, SOLID)], ids=str
)
@pytest.mark.parametrize("is_lite", [False, True])
async def test_missing_log_index_is_refused_even_if_all_nodes_agree(
    gap: range, is_lite: bool, autojump_clock: MockClock
) -> None:
    async with quorum_of(*[JavaTron(unindexed=gap, is_lite=is_lite) for _ in "ab"]) as nodes:
        with pytest.raises(UnavailableError, match=r"no log index for block \d+.*httpFullNodeEnable"):
            await scan(nodes, FIRST + 20_000)


async def test_node_without_receipts_is_not_trusted_to_have_no_events(autojump_clock: MockClock) -> None:
    async with quorum_of(JavaTron(keeps_receipts=False)) as nodes:
        with pytest.raises(UnavailableError, match=r"transHistory\.switch"):
            await scan(nodes)


@pytest.mark.parametrize(
    ("node", "wasted", "most"),
    [
        (JavaTron(range_limit=1_000), 1, 61),
        (JavaTron(range_limit=1_000, range_error="too much"), 5, 101),
        (JavaTron(slow_above=1_000), 4, 125),
    ],
    ids=["stated", "unstated", "slow"],
)
async def test_range_adapts_without_oscillating(
    node: JavaTron, wasted: int, most: int, autojump_clock: MockClock
) -> None:
    node.ours = OUR_BLOCKS
    async with quorum_of(node) as nodes:
        assert await scan(nodes, FIRST + 60_000) == OUR_BLOCKS[1:4]
    assert 1 <= sum(len(blocks) > 1_001 for blocks in node.ranges) <= wasted
    assert len(node.ranges) <= most


async def test_error_that_no_range_avoids_is_shown_in_the_nodes_words(autojump_clock: MockClock) -> None:
    async with quorum_of(JavaTron(range_limit=-1, range_error="disk \x1b[2Jon fire")) as nodes:
        with pytest.raises(UnavailableError, match=r"\(disk  \[2Jon fire\)"):
            await scan(nodes)


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_interrupted_scan_resumes_after_a_restart(
    tmp_path: Path, is_damaged: bool, autojump_clock: MockClock
) -> None:
    node, scans, end = JavaTron(ours=OUR_BLOCKS, down_from=FIRST + 22_000), tmp_path / "scans", FIRST + 40_000
    async with quorum_of(node, scans=scans) as nodes:
        with pytest.raises(UnavailableError, match="HTTP 502: Bad Gateway"):
            await scan(nodes, end)
    (file,) = scans.iterdir()
    if is_damaged:
        file.write_bytes(file.read_bytes()[:-1] + b"\1")
    node = JavaTron(ours=OUR_BLOCKS)
    async with quorum_of(node, scans=scans) as nodes:
        assert await scan(nodes, end) == OUR_BLOCKS[1:4]
        assert node.ranges[0].start == FIRST + (0 if is_damaged else 20_000)
        assert not file.exists()
        node.ours = ()
        assert await scan(nodes, end) == ()


async def test_lite_node_reports_outcomes_once_they_are_final(autojump_clock: MockClock) -> None:
    lite, name = JavaTron(is_lite=True, first_block=SOLID - 65_536), transfer_in(SOLID + 5)
    async with quorum_of(lite) as nodes:
        assert (await nodes.outcome(name, PAST)).state is OutcomeState.WAITING
        lite.solid += 5
        outcome = await nodes.outcome(name, FUTURE)
        assert (outcome.state, outcome.block, outcome.energy, outcome.is_partial) == (
            OutcomeState.SOLID,
            SOLID + 5,
            7,
            True,
        )
        assert (await nodes.outcome(UNKNOWN, FUTURE)).state is OutcomeState.WAITING
        assert (await nodes.outcome(UNKNOWN, PAST)).state is OutcomeState.EXPIRED
        lite.result = "REVERT"
        assert (await nodes.outcome(name, FUTURE)).state is OutcomeState.FAILED


async def test_lite_node_without_jsonrpc_names_both_fixes_and_recovers(autojump_clock: MockClock) -> None:
    lite = JavaTron(is_lite=True)

    async def serve(request: httpx.Request) -> httpx.Response:
        if request.url.path == "/jsonrpc":
            raise HttpError("[Errno 111] Connection refused")
        return await lite(request)

    async with quorum_of(serve) as nodes:
        await nodes.head()
        with pytest.raises(UnavailableError, match=r"openHistoryQueryWhenLiteFN.*httpFullNodeEnable"):
            await nodes.outcome(transfer_in(SOLID), PAST)
        lite.is_lite = False
        assert (await nodes.outcome(transfer_in(SOLID), PAST)).state is OutcomeState.SOLID


async def test_final_outcome_costs_one_request_and_has_the_fee_that_either_node_knows(
    autojump_clock: MockClock,
) -> None:
    lite, full = JavaTron(is_lite=True), JavaTron()
    async with quorum_of(lite, full) as nodes:
        for number in range(SOLID - 50, SOLID):
            assert (await nodes.outcome(transfer_in(number), FUTURE)).fee == 345_000
    assert (lite.asked.total(), full.asked.total()) == (53, 50)


@pytest.mark.parametrize("is_lite", [False, True])
async def test_executed_transaction_without_a_receipt_has_not_expired(is_lite: bool, autojump_clock: MockClock) -> None:
    node, name = JavaTron(keeps_receipts=False, is_lite=is_lite), transfer_in(SOLID - 200)
    async with quorum_of(node) as nodes:
        assert (await nodes.outcome(name, PAST)).state is OutcomeState.SOLID
        assert (await nodes.outcome(name, FUTURE)).state is OutcomeState.SOLID
        assert (await nodes.outcome(UNKNOWN, PAST)).state is OutcomeState.EXPIRED
        node.result = "OUT_OF_ENERGY"
        assert (await nodes.outcome(name, PAST)).reason == "OUT_OF_ENERGY"


async def test_transaction_in_a_pruned_block_has_not_expired(autojump_clock: MockClock) -> None:
    old, expires_ms = transfer_in(SOLID - 4 * DAY), time_of(SOLID - 4 * DAY + 100)
    async with quorum_of(JavaTron(is_lite=True, first_block=SOLID - 65_536)) as nodes:
        with pytest.raises(UnavailableError, match=r"may have been executed.*pruned"):
            await nodes.outcome(old, expires_ms)
        unproven, recent = await nodes.outcomes([(old, expires_ms), (transfer_in(SOLID), FUTURE)])
        assert unproven == Outcome(OutcomeState.WAITING, reason=unproven.reason)
        assert recent.state is OutcomeState.SOLID


async def test_refusal_survives_the_duplicate_answer(autojump_clock: MockClock) -> None:
    answers = [
        {"result": False, "code": "CONTRACT_VALIDATE_ERROR", "message": "Contract validate error : no balance"},
        {"result": False, "code": "DUP_TRANSACTION_ERROR", "message": "Transaction already exists."},
        {"result": False, "code": "DUP_TRANSACTION_ERROR", "message": "Dup transaction."},
        {"result": False, "code": "DUP_TRANSACTION_ERROR", "message": "Transaction already exists."},
    ]
    signed = SignedTransaction(b"raw", (bytes(65),))
    async with quorum_of(lambda _request: httpx.Response(200, json=answers.pop(0))) as nodes:
        for _ in range(2):
            with pytest.raises(BroadcastRefusedError, match="no balance"):
                await nodes.send(signed)
        await nodes.send(signed)
        await nodes.send(signed)


@pytest.mark.parametrize(
    ("node", "unmet"),
    [
        (JavaTron(is_lite=True, first_block=SOLID - 61 * DAY), []),
        (JavaTron(first_block=SOLID - 65_536), ["history"]),
        (JavaTron(unindexed=range(SOLID - DAY)), ["events"]),
        (JavaTron(keeps_receipts=False), ["receipts", "events"]),
        (JavaTron(solid=SOLID - 300), ["sync"]),
    ],
)
async def test_unmet_requirements_are_named(
    node: JavaTron, unmet: list[str], monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    monkeypatch.setattr("node.tron.nodes.requirements.time.time", lambda: time_of(SOLID) / 1000 + 60)
    async with quorum_of(node) as nodes:
        assert [problem.requirement for problem in await nodes.check(await nodes.genesis(), USDT)] == unmet
        assert [problem.requirement for problem in await nodes.check(UNKNOWN, USDT)] == ["network"]
