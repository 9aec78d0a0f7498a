"""A chain whose blocks carry grants and calls from five accounts."""

from consensus.ids import Address, Digest
from node.chain.contract_calls import open_session
from node.chain.execution.evm import Attributes, Evm, Grant
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.transactions import sign
from node.ethereum.secp256k1 import address_of
from tests.consensus.worlds import named

SPEC = ChainSpec(1_280, 1_800_000_000, (), 5)
SECRETS = [bytes([number]) * 32 for number in range(1, 6)]


def attributes(slot: int, *grants: Grant) -> Attributes:
    return Attributes(SPEC.began_s + 5 * slot, named(slot), Address(b"\x99" * 20), named(slot), grants)


def append_block(evm: Evm, parent: Digest, slot: int, *grants: Grant, calls: int = 0) -> Digest:
    sent = []
    for secret in SECRETS:
        nonce = evm.at(parent).nonce(address_of(secret))
        for at in range(nonce, nonce + calls):
            call = open_session(bytes([slot, at]) * 8, bytes(32), bytes(32))
            sent.append(sign(secret, SPEC.chain_id, at, call.to, call.data, call.gas))
    name, payload = evm.build(parent, attributes(slot, *grants), sent)
    evm.execute(parent, attributes(slot, *grants), payload)
    return name
