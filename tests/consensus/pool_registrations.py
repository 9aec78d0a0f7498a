"""Pool registrations with fixed keys, and their signatures."""

from dataclasses import replace
from typing import Any

from consensus.ids import Address, NodeId
from consensus.members.admission import PoolRegistration, SignatureList, SignedPool, pool_signable
from tests.consensus.worlds import NETWORK, key


def pool(era: int = 1, **changes: Any) -> PoolRegistration:
    keys = key(30).public, key(31).public
    made = PoolRegistration(era, keys, 2, keys[0], Address(bytes(20)), (NodeId(key(1).public), NodeId(key(2).public)))
    return replace(made, **changes)


def sign_pool(one: PoolRegistration, *numbers: int) -> SignedPool:
    signers = numbers or (30, 31)
    mask = sum(1 << one.keys.index(key(number).public) for number in signers)
    signatures = tuple(key(number).sign_as_is(pool_signable(one, NETWORK)) for number in signers)
    return SignedPool(one, SignatureList(mask, signatures))
