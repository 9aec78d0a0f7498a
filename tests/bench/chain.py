"""Benchmark of the chain's overhead on a node.

- Anchors: the time from a session's opening record until its signed transaction is on disk and sent, on node 1 of a
  five-node devnet.
- Loop lateness: how late a task in the daemon's event loop wakes while the worker imports 1,000 session openings in
  blocks of 250.
- Memory: the PSS of one node's processes after the anchors.
- A year: CPU time, database growth and size after pruning for blocks with 0, 5 and 50 openings, measured on disk and
  extrapolated to 262,800 blocks.
"""

import math
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any, Final

import trio

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.blocks.payload import PayloadAttributes
from consensus.ids import Address, Digest, Millis, NodeId, session_id
from consensus.records import pack
from consensus.signing import KeyPair
from node.chain import pruning
from node.chain.contract_calls import open_session
from node.chain.execution.evm import Evm, Grant
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.transactions import sign
from node.chain.executor import Executor
from node.control.client import NoDaemonError, ask
from node.ethereum.secp256k1 import address_of
from node.exits import CommandError
from node.network_spec.membership import joined_network
from node.network_spec.network_file import Carrier
from node.store.chainrows import open_rows
from node.testbed.devnet import devnet
from node.wallet.vault import open_vault
from pipeline.proofs.manifest import Opening
from pipeline.proofs.manifest import sign as signed_record
from pipeline.stream import Stream
from tests.bench.measure import table
from tests.node.chain.payloads import attributes
from tests.system.homes import connected

BLOCKS_A_YEAR: Final = 262_800
SPEC: Final = ChainSpec(1_280, 1_800_000_000, (), 120)
SECRETS: Final = [bytes([number]) * 32 for number in range(1, 9)]
SMALLEST: Final = {"nodes": 2, "anchors": 2, "openings": 5, "year_blocks": 2}


def main(
    folder: Path, rounds: int, *, nodes: int = 5, anchors: int = 100, openings: int = 250, year_blocks: int = 150
) -> None:
    """Run the benchmark and print its results."""
    with tempfile.TemporaryDirectory(dir=folder) as directory:
        late = [
            ms for number in range(rounds) for ms in trio.run(_lateness, Path(directory, f"late{number}"), openings)
        ]
        years = {count: _year(Path(directory, f"year{count}"), count, year_blocks) for count in (0, 5, 50)}
    waited, memory = trio.run(_devnet, nodes, anchors)
    rows: list[tuple[str, ...]] = [("", "p50", "p99", "most", "wanted")]
    rows.append(("anchor sent, ms", *_format_percentiles(waited), "p50 < 300, p99 < 1000"))
    rows.append(("loop lateness, ms", *_format_percentiles(late), "p99 < 20"))
    table(rows)
    table([("one node, MB", "PSS"), *((name, f"{size:.0f}") for name, size in memory.items())])
    table(
        [
            ("a year of blocks", "CPU, hours", "executed rows, GB", "after pruning, GB", "blocks, GB"),
            *((f"{count} openings", *(f"{one:.2f}" for one in figures)) for count, figures in years.items()),
        ]
    )


def _format_percentiles(values: list[float]) -> tuple[str, str, str]:
    ordered = sorted(values)
    return tuple(
        f"{one:.1f}" for one in (statistics.median(ordered), ordered[math.ceil(0.99 * len(ordered)) - 1], ordered[-1])
    )  # type: ignore[return-value]


# ------------------------------------------------------------------ the devnet


async def _devnet(nodes: int, anchors: int) -> tuple[list[float], dict[str, float]]:
    with tempfile.TemporaryDirectory(prefix="bc-") as name:
        async with devnet(Path(name), nodes, Carrier.TOR) as net:
            await connected(net)
            home = net.nodes[1].home
            while not int((await _query_anchors(home.path))["wei"] or 0):
                await trio.sleep(0.5)
            secrets, terms = open_vault(home.vault.read_bytes(), None), joined_network(home)
            assert terms is not None
            waited = []
            for number in range(anchors):
                ephemeral = KeyPair.from_seed(number.to_bytes(32, "big"))
                session = session_id(secrets.address, number.to_bytes(16, "big"), ephemeral.public)
                now = Millis(time.time_ns() // 1_000_000)
                opening = Opening(
                    session, terms.network, secrets.address, number.to_bytes(16, "big"), ephemeral.public,
                    NodeId(secrets.identity.public), now, bytes(32), (Stream.VIDEO,), "", "", bytes(32), 1, 2, 3, 0,
                )  # fmt: skip
                record = pack(signed_record(opening, secrets.identity, terms.network))
                began = time.perf_counter()
                await trio.to_thread.run_sync(
                    ask, home.path, "keep_opening", {"session": session.hex(), "record": record.hex()}
                )
                while True:
                    known = (await _query_anchors(home.path))["sessions"].get(session.hex())
                    if known is not None and known["opened"]["state"] != "waiting":
                        break
                    await trio.sleep(0.002)
                waited.append(1_000 * (time.perf_counter() - began))
                await trio.sleep(0.4)
            return waited, _memory(net.nodes[1].running.pid)


async def _query_anchors(home: Path) -> dict[str, Any]:
    while True:
        try:
            return await trio.to_thread.run_sync(ask, home, "anchors")
        except (NoDaemonError, CommandError):
            await trio.sleep(0.5)


def _memory(daemon: int) -> dict[str, float]:
    """Return the PSS of a daemon and its children, in MB."""
    children = subprocess.run(["pgrep", "-P", str(daemon)], capture_output=True, text=True, check=False).stdout.split()
    memory = {"daemon": _pss(daemon), "worker": sum(_pss(int(one)) for one in children)}
    return {**memory, "all": sum(memory.values())}


def _pss(pid: int) -> float:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("Pss:")) / 1_000


# ------------------------------------------------------------------ block import


def _openings(first: int, count: int, nonces: dict[bytes, int]) -> list[bytes]:
    made = []
    for number in range(first, first + count):
        secret = SECRETS[number % len(SECRETS)]
        call = open_session(number.to_bytes(16, "big"), bytes(32), bytes(32))
        made.append(sign(secret, SPEC.chain_id, nonces.setdefault(secret, 0), call.to, call.data, call.gas))
        nonces[secret] += 1
    return made


async def _lateness(folder: Path, openings: int) -> list[float]:
    folder.mkdir()
    late: list[float] = []
    executor, builder = Executor(folder / "one", SPEC), Executor(folder / "two", SPEC)

    async def watch() -> None:
        while True:
            due = trio.current_time() + 0.005
            await trio.sleep_until(due)
            late.append(1_000 * (trio.current_time() - due))

    async with trio.open_nursery() as nursery:
        await nursery.start(executor.run)
        await nursery.start(builder.run)
        grants = tuple(address_of(secret) for secret in SECRETS)
        parent, payloads, nonces = GENESIS_PAYLOAD, list[tuple[PayloadAttributes, Digest, bytes]](), dict[bytes, int]()
        for slot in range(1, 6):
            terms = PayloadAttributes(
                parent,
                slot,
                Digest(bytes(32)),
                Address(bytes(20)),
                Digest(bytes(32)),
                grants if slot == 1 else (),
                None,
                (),
            )
            made = [] if slot == 1 else _openings(openings * slot, openings, nonces)
            name, payload = await builder.build(terms, made)
            await builder.validate(terms, name, payload)
            payloads.append((terms, name, payload))
            parent = name
        nursery.start_soon(watch)
        for terms, name, payload in payloads:
            await executor.validate(terms, name, payload)
        nursery.cancel_scope.cancel()
    return late


# ------------------------------------------------------------------ a year


def _year(folder: Path, count: int, year_blocks: int) -> tuple[float, float, float, float]:
    """Extrapolate one year of blocks with `count` openings each.

    Return the CPU hours, and the GB of rows before pruning, of rows after pruning, and of payloads.
    """
    with open_rows(folder) as rows:
        evm, nonces = Evm(rows, SPEC), dict[bytes, int]()
        first = attributes(1, *(Grant(address_of(secret), 10**9) for secret in SECRETS))
        parent, payload = evm.build(evm.genesis, first, [])
        evm.execute(evm.genesis, first, payload)
        before, took, blocks = rows.size(), 0.0, 0
        for number in range(year_blocks):
            made = _openings(1_000_000 + count * number, count, nonces)
            block_attributes = attributes(2)._replace(timestamp=first.timestamp + 120 * (number + 1))
            name, payload = evm.build(parent, block_attributes, made)
            evm._built.clear()  # execute it like a node that did not build it
            began = time.process_time()
            evm.execute(parent, block_attributes, payload)
            evm.follow(name)
            took += time.process_time() - began
            parent, blocks = name, blocks + len(payload)
        grown = rows.size() - before
        pruning.LEAST_BYTES = 0
        pruned = pruning.ChainPruner(evm, rows)
        pruned.request(0, year_blocks + 1)
        while pruned.pause_s is not None:
            pruned.work()
        stays = rows.size() - before
    scale = BLOCKS_A_YEAR / year_blocks
    return took * scale / 3_600, grown * scale / 1e9, stays * scale / 1e9, blocks * scale / 1e9
