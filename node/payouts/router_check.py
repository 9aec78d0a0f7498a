"""Verifies routers that a revision of the network file introduces, before the treasury sends them anything.

The author's key alone signs a revision. A contract can give any answer about itself, so only its code proves that it
is a router.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from consensus.ids import Address
from node.exits import CheckFailedError
from node.payouts.recipients import code_at
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.reader import TronSimulator
from node.tron.router_state import address_at, covered_by, predecessors_of

_PLACEHOLDER: Final = b"\x7f" + bytes(32)
"""PUSH32 of zero, which solc leaves wherever the constructor fills in an immutable."""
_IMMUTABLES: Final = {
    "PayoutRouter2": (
        "usdt treasury treasury treasury usdt treasury treasury treasury any treasury treasury usdt usdt usdt usdt usdt"
    ),
    "PayoutRouterKYC2": (
        "usdt plain treasury treasury treasury usdt plain plain treasury usdt plain usdt usdt usdt usdt plain"
    ),
}
"""What each placeholder of a contract stands for, in order. `any` is the deployer, who has no rights after pairing."""


async def check_pair(
    tron: TronSimulator, pair: tuple[Address, Address], usdt: Address, treasury: Address, earlier: Sequence[Address]
) -> None:
    """Raise CheckFailedError unless two contracts are the treasury's routers of version 2 and know its earlier ones."""
    router, kyc_router = pair
    values = {"usdt": usdt, "treasury": treasury, "plain": router}
    for contract, place in zip(_IMMUTABLES, pair, strict=True):
        if not _is_code_of(await code_at(tron, place, treasury), contract, values):
            raise CheckFailedError(
                f"the network file names {format_address(place)} as a router, but its code is not that of a router "
                "for this treasury and token: send it nothing, and ask the network's author"
            )
    if await address_at(tron, router, "twin()") != kyc_router or not set(await predecessors_of(tron, router)) <= set(
        earlier
    ) <= await covered_by(tron, router):
        raise CheckFailedError(
            f"the router {format_address(router)} was not deployed as the successor of this treasury's routers, "
            "so it could repeat their payments: do not use it"
        )


def _is_code_of(code: bytes, contract: str, values: Mapping[str, Address]) -> bool:
    expected, *pieces = routers.runtime_template(contract).split(_PLACEHOLDER)
    for name, piece in zip(_IMMUTABLES[contract].split(), pieces, strict=True):
        expected += _PLACEHOLDER[:-20]
        expected += (code[len(expected) :][:20] if name == "any" else values[name]) + piece
    return code == expected
