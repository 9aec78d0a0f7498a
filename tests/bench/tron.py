"""Comparison of the TRON sandbox with mainnet: the cost of the same operations in bytes, energy and TRX.

In 2026 USDT was so heavily used that its energy cost was multiplied by 4.4, the maximum. The sandbox's USDT behaves
like Tether's but has different code, so its energy use differs. The extra energy for a new balance is the same.
"""

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

from consensus.ids import Address, keccak256
from node.testbed.sandbox.blocks import FAUCET, FAUCET_ADDRESS
from node.tron import routers
from node.tron.transactions import (
    ContractCall,
    Deploy,
    TronPermission,
    TrxTransfer,
    UpdatePermissions,
    operations_of,
)
from tests.bench import tronpay
from tests.bench.measure import table
from tests.node.sandbox.stage import KEYS, PEOPLE, TRX, Stage

BUSY: Final = 34_000
ME, MY_KEY = PEOPLE[0], KEYS[0]


class Figure(NamedTuple):
    """The cost of an operation in the sandbox and on mainnet."""

    work: str
    sandbox: int
    mainnet: int
    is_same: bool = True
    """Whether the two costs must be equal, because they do not depend on a contract's code."""


def figures(path: Path) -> Iterator[Figure]:
    """Perform each operation of a payout once in a new sandbox, and yield its cost."""
    stage, limit = Stage(path), {"fee_limit": 100 * TRX}
    yield Figure("a new account, sun", stage.done(TrxTransfer(FAUCET_ADDRESS, ME, 10**10), FAUCET)["fee"], 1_100_000)
    made = stage.done(Deploy(ME, routers.worthless_usdt(10**12)), MY_KEY, **limit)
    usdt = Address(bytes.fromhex(made["contract_address"])[1:])

    def paid(to: bytes, *keys: bytes, **more: Any) -> Any:
        data = routers.call("transfer(address,uint256)", keccak256(to)[12:], 5_000_000)
        return stage.done(ContractCall(ME, usdt, data), *keys, **limit, **more)

    for factor, known in ((0, (14_650, 29_650)), (BUSY, (64_285, 130_285))):
        stage.box.set_factor(usdt, factor)
        new, old = (paid(b"%d" % factor, MY_KEY)["receipt"]["energy_usage_total"] for _ in range(2))
        yield Figure(f"a USDT transfer with a {factor / 100:g} % surcharge, energy", old, known[0], is_same=False)
        yield Figure("… to an account without USDT", new, known[1], is_same=False)
        yield Figure("… the difference", new - old, known[1] - known[0])
    yield Figure("its bytes", paid(b"", MY_KEY)["receipt"]["net_fee"] // 1_000, 345)
    keys = tuple((one, 1) for one in PEOPLE[1:4])
    pays = TronPermission("payout", 2, keys, operations_of(ContractCall))
    info = stage.done(UpdatePermissions(ME, TronPermission("owner", 2, keys), (pays,)), MY_KEY)
    yield Figure("new permissions, sun", info["fee"] - info["receipt"]["net_fee"], 100 * TRX)
    info = paid(b"", *KEYS[1:3], permission=2)
    yield Figure("a 2-of-3 multisig USDT transfer, bytes", info["receipt"]["net_fee"] // 1_000, 414)
    fee = info["fee"] - info["receipt"]["net_fee"] - info["receipt"]["energy_fee"]
    yield Figure("… its second signature, sun", fee, TRX)
    stage.box.close()


def main(folder: Path, rounds: int) -> None:
    """Run the benchmark and print its results."""
    with TemporaryDirectory(dir=folder) as made:
        rows = [*figures(Path(made) / "blocks")]
        tronpay.main(Path(made), rounds)
    table([("", "sandbox", "mainnet"), *((one.work, f"{one.sandbox:,}", f"{one.mainnet:,}") for one in rows)])
