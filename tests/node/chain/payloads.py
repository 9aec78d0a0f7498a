"""Payload attributes and signed transactions for tests of the EVM."""

from consensus.ids import Address, Digest
from node.chain.execution.evm import Attributes, Grant
from tests.contracts import world
from tests.contracts.world import BEGAN, SLOT_S, Account

LEADER = Address(b"\x99" * 20)


def attributes(slot: int, *grants: Grant) -> Attributes:
    return Attributes(
        BEGAN + SLOT_S * slot, Digest(bytes([slot]) * 32), LEADER, Digest(bytes([100 + slot]) * 32), grants
    )


def signed(who: Account, nonce: int, to: bytes, data: bytes = b"", gas: int = 300_000) -> bytes:
    return bytes(world.signed(who, nonce, to, data, gas).encode())
