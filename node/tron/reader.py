"""Reads many values from TRON contracts with few requests, because public TRON nodes allow only a few per second.

A node simulates the deployment of a contract whose constructor makes the calls and returns their results. This needs
no contract on the chain and no history.

Source: contracts/tron/src/MultiReader.sol; java-tron 4.8.0, `Wallet.triggerConstantContract` and `VMActuator.execute`.
"""

import os
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol, TypeVar

import trio

from consensus.ids import Address
from node.exits import UnavailableError
from node.runtime.nursery import run_concurrently
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.responses import OutOfTimeError, SimulationResult

READS_PER_REQUEST: Final = 50
"""A node ends a simulation after 80 ms, and each read may have to wait for its disk. The number is then halved."""
AT_ONCE: Final = 8
"""The number of concurrent requests. One at a time would be slow over Tor."""
BALANCE_OF: Final = "balanceOf(address)"
_RESULT_BYTES: Final = 33
Item = TypeVar("Item")
Result = TypeVar("Result")


class TronSimulator(Protocol):
    """The part of the TRON client that this module uses."""

    async def view(self, contract: Address | None, data: bytes, caller: Address) -> SimulationResult:
        """Simulate a contract call, or a deployment if `contract` is None."""


class ContractRead(NamedTuple):
    """A call of a read-only function with at most one argument, which is an address or 32 bytes."""

    contract: Address
    function: str
    """A signature such as balanceOf(address)."""
    argument: bytes = b""
    default: int | None = None
    """The result if the call fails, for a function that not every version of the contract has."""


async def read_numbers(tron: TronSimulator, reads: Sequence[ContractRead], caller: Address) -> list[int]:
    """Return the first word of each call's result. Raises UnavailableError, also if a call fails."""
    size = READS_PER_REQUEST

    async def read_some(first: int) -> list[int]:
        nonlocal size
        some = reads[first : first + READS_PER_REQUEST]
        numbers = list[int]()
        while part := some[len(numbers) :][:size]:
            try:
                numbers += await _read_at_once(tron, part, caller)
            except OutOfTimeError:
                if len(part) == 1:
                    raise
                size = min(size, len(part) // 2)
        return numbers

    return [word for some in await ask_each(read_some, range(0, len(reads), READS_PER_REQUEST)) for word in some]


async def _read_at_once(tron: TronSimulator, reads: Sequence[ContractRead], caller: Address) -> list[int]:
    packed = [read.contract + routers.selector(read.function) + read.argument.rjust(32, b"\0") for read in reads]
    output = await tron.view(None, routers.multi_reader(b"".join(packed)), caller)
    if output.refusal is not None or len(output.output) != len(reads) * _RESULT_BYTES:
        raise UnavailableError(
            f"the TRON nodes do not simulate deployments ({output.refusal or 'the result has the wrong size'}): "
            "choose other nodes in tron.nodes"
        )
    results = [output.output[at : at + _RESULT_BYTES] for at in range(0, len(output.output), _RESULT_BYTES)]
    return list(map(_number, reads, results))


async def read_balance(tron: TronSimulator, token: Address, account: Address) -> int:
    """Return an account's balance of a token. Raises UnavailableError."""
    result = await tron.view(token, routers.call(BALANCE_OF, account), account)
    if result.refusal is not None or len(result.output) < 32:
        raise _no_answer(token, BALANCE_OF)
    return int.from_bytes(result.output[:32], "big")


async def energy_to_empty(tron: TronSimulator, token: Address, sender: Address) -> int:
    """Return the energy of a token transfer to an account that has none, which is the dearest; 0 if it is rejected."""
    nobody = os.urandom(20)  # anybody could send tokens to a fixed address
    result = await tron.view(token, routers.call("transfer(address,uint256)", nobody, 1), sender)
    return 0 if result.refusal else result.energy


def _no_answer(contract: Address, function: str) -> UnavailableError:
    return UnavailableError(
        f"the contract {format_address(contract)} does not answer {function}: "
        "check that the nodes in tron.nodes are in sync"
    )


def _number(read: ContractRead, result: bytes) -> int:
    number = int.from_bytes(result[1:], "big") if result[0] else read.default
    if number is None:
        raise _no_answer(read.contract, read.function)
    return number


async def ask_each(ask: Callable[[Item], Awaitable[Result]], items: Sequence[Item]) -> list[Result]:
    """Make a request for each item, a few at a time, and return the results in order."""
    slots = trio.Semaphore(AT_ONCE)

    async def in_turn(item: Item) -> Result:
        async with slots:
            return await ask(item)

    return await run_concurrently(*[partial(in_turn, item) for item in items])
