"""Seeded random chains: calls to the genesis contracts, and arbitrary bytecode without Lucid's transaction rules."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Final

from consensus.ids import Address, Digest
from node.chain.execution.evm import Attributes, Evm, Grant, InvalidPayloadError
from node.chain.execution.genesis import GenesisAccount
from node.chain.execution.rows import MemoryRows
from tests.contracts.world import BEGAN, SLOT_S, SPEC
from tests.oracle.bytecode import INITCODE_BYTES_MAX, Bytecode
from tests.oracle.calls import ADDRESS_LIST, Calls
from tests.oracle.eels import Comparison, Oracle, Tally
from tests.oracle.senders import Senders
from tests.vectors.payloads import Allotted

CALL_GAS: Final = (0, 3_000, 40_000, *(300_000,) * 6, 1_500_000)


class UnrestrictedEvm(Allotted):
    """A chain without Lucid's transaction rules: any transaction may create contracts or call precompiles.

    EIP-7702 transactions, which give an account code, are excluded. py-evm treats each frame called by such an account
    as the first of its transaction and charges twice for what it creates (6 gas in 194,813). Lucid's blocks never
    contain such transactions.
    """

    def _check(self, one: Any) -> None:
        if not one.to and len(one.data) > INITCODE_BYTES_MAX:  # py-evm detects this only after using the nonce
            raise InvalidPayloadError("a creation with more code than it may have")


def calls(oracle: Oracle, seed: int, blocks: int, size: int) -> Tally:
    """Compare a chain of random calls to Lucid's contracts. Raise Disagreement on a mismatch."""
    rng = Random(f"calls {seed}")
    senders = Senders(rng, ADDRESS_LIST, ("legacy", "unprotected", "listed", "priced", "priced"))
    caller = Calls(rng, senders)
    comparison = Comparison(oracle, SPEC, lambda: Evm(MemoryRows(), SPEC))

    def offer(time: int) -> list[bytes]:
        made = [caller.draw(time, comparison.tally.blocks + 1) for _ in range(size)]
        return [senders.sign(one.who, one.to, one.data, one.value, rng.choice(CALL_GAS)) for one in made]

    _run(comparison, rng, senders, ADDRESS_LIST, blocks, offer)
    return comparison.tally


def code(oracle: Oracle, seed: int, blocks: int, size: int) -> Tally:
    """Compare a chain of random bytecode. Raise Disagreement on a mismatch."""
    rng = Random(f"code {seed}")
    author = Bytecode(rng)
    senders = Senders(rng, author.addresses, ("legacy", "unprotected", "listed", "priced", "priced"))
    accounts = dict(Evm(MemoryRows(), SPEC)._accounts(SPEC)) | {
        address: GenesisAccount(rng.choice((0, 0, 10**6)), 1, author.runtime()) for address in author.addresses
    }
    comparison = Comparison(oracle, SPEC, lambda: UnrestrictedEvm(MemoryRows(), SPEC, accounts))

    def offer(time: int) -> list[bytes]:
        del time
        return [author.transaction(senders) for _ in range(size)]

    _run(comparison, rng, senders, author.addresses, blocks, offer)
    return comparison.tally


def _run(
    comparison: Comparison,
    rng: Random,
    senders: Senders,
    addresses: Sequence[Address],
    blocks: int,
    offer: Callable[[int], list[bytes]],
) -> None:
    """Compare `blocks` blocks with occasional skipped slots and random seeds, leaders and grants."""
    time = BEGAN
    for _ in range(blocks):
        view = comparison.builder.at(comparison.head)
        senders.begin_block(view.nonce)
        offered = offer(time)
        time += SLOT_S * rng.choice((1, 1, 1, 2, 50))
        anybody = (
            *addresses,
            senders.address(),
            *(Address(one) for one in (rng.randbytes(20), bytes(20), bytes(19) + b"\2")),
        )
        grants = [Grant(rng.choice(anybody), rng.choice((0, 1, 10**9, 2**40))) for _ in range(rng.choice((0, 0, 1, 3)))]
        said = Attributes(
            time, Digest(rng.randbytes(32)), rng.choice(anybody), Digest(rng.randbytes(32)), tuple(grants)
        )
        comparison.block(said, offered)
