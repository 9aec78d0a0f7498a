"""Reads a pair of routers' state from TRON. Version 2 can change its keys and caps, so no file has the current ones.

Every function here can raise UnavailableError.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from consensus.ids import Address
from node.ethereum.abi import AbiError, decode
from node.exits import UnavailableError
from node.tron.addresses import format_address
from node.tron.reader import TronSimulator
from node.tron.routers import SETTINGS_TYPES, Caps, RouterSettings, call


class PendingChange(NamedTuple):
    """Settings that the treasury has proposed, and the time in seconds from which it can apply them."""

    settings: RouterSettings
    due_s: int


async def read_router(
    tron: TronSimulator, router: Address, function: str, results: Sequence[str], *arguments: Any
) -> tuple[Any, ...]:
    """Call a router's read-only function, and decode its results by their ABI types."""
    output = await tron.view(router, call(function, *arguments), router)
    try:
        if output.refusal is None:
            return decode(results, output.output)
    except AbiError:
        pass
    raise UnavailableError(
        f"{format_address(router)} does not answer {function} like a payout router: check the address and tron.nodes"
    )


async def address_at(tron: TronSimulator, router: Address, function: str) -> Address:
    """Return the result of a router's function such as `pauser()`."""
    (address,) = await read_router(tron, router, function, ["address"])
    return _address(address)


async def version_of(tron: TronSimulator, router: Address) -> int:
    """Return 1 for PayoutRouterV0 and PayoutRouterKYC, and 2 for their successors."""
    if (await tron.view(router, call("version()"), router)).refusal is not None:
        await address_at(tron, router, "disburser()")  # a node that fails every call must not suggest version 1
        return 1
    return int((await read_router(tron, router, "version()", ["uint256"]))[0])


async def settings_of(tron: TronSimulator, kyc_router: Address) -> RouterSettings:
    """Return the keys and caps in force. A KYC router of either version knows them all."""
    if await version_of(tron, kyc_router) > 1:
        return _settings(await read_router(tron, kyc_router, "settings()", SETTINGS_TYPES))
    keys = [await address_at(tron, kyc_router, function) for function in ("compliance()", "pauser()")]
    functions = ("paymentCap()", "dailyCap()", "recipientCap()")
    caps = [(await read_router(tron, kyc_router, function, ["uint64"]))[0] for function in functions]
    return RouterSettings(keys[0], keys[1], Caps(*caps))


async def pending_change(tron: TronSimulator, router: Address) -> PendingChange | None:
    """Return the proposal that a plain router of version 2 holds, if any."""
    *wanted, due_s = await read_router(tron, router, "pendingChange()", [*SETTINGS_TYPES, "uint64"])
    return PendingChange(_settings(wanted), due_s) if due_s else None


async def predecessors_of(tron: TronSimulator, router: Address) -> list[Address]:
    """Return the routers that a plain router of version 2 asks before each payment."""
    (earlier,) = await read_router(tron, router, "predecessors()", ["address[]"])
    return [*map(_address, earlier)]


async def covered_by(tron: TronSimulator, router: Address) -> set[Address]:
    """Return the routers whose payments a plain router of version 2 refuses to repeat, including itself."""
    routers = {router, await address_at(tron, router, "twin()")}
    for predecessor in await predecessors_of(tron, router):
        routers |= {predecessor} if await version_of(tron, predecessor) == 1 else await covered_by(tron, predecessor)
    return routers


async def direct_predecessors(tron: TronSimulator, pairs: Sequence[tuple[Address, Address]]) -> list[Address]:
    """Return the fewest routers that a successor must ask in order to know the payments of all pairs, oldest first.

    Each one that it asks makes every payment cost more energy.
    """
    direct, known = list[Address](), set[Address]()
    for router, kyc_router in reversed(pairs):
        if router in known and kyc_router in known:
            continue
        if await version_of(tron, router) == 1:
            direct += [router, kyc_router]
        else:
            direct.append(router)
            known |= await covered_by(tron, router)
    return direct


def _settings(words: Sequence[Any]) -> RouterSettings:
    compliance, pauser, *caps = words
    return RouterSettings(_address(compliance), _address(pauser), Caps(*caps))


def _address(text: str) -> Address:
    return Address(bytes.fromhex(text[2:]))
