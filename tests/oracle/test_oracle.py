"""EELS and Lucid's Evm compute the same roots on the recorded chain, with the current contracts, and on random
chains.
"""

from collections.abc import Iterator

import pytest
import rlp
from eth.vm.forks.prague import PragueVM
from eth.vm.forks.prague.blocks import PragueBlock
from eth.vm.forks.shanghai.logic import Create2EIP3860, CreateEIP3860

from consensus.ids import Address
from node.chain.execution.evm import Evm, _Vm
from node.chain.execution.genesis import GenesisAccount
from node.chain.execution.rows import MemoryRows
from tests.contracts.world import ACCOUNTS, SPEC
from tests.oracle import fuzz
from tests.oracle.bytecode import CREATE, CREATE2, INITCODE_BYTES_MAX, creates
from tests.oracle.eels import ROOTS, Comparison, Disagreement, Oracle, replayed, running
from tests.seeds import each_seed
from tests.vectors.payloads import BEACON_ROOTS, BLOCK_HASHES, BLOCKS, NEWCOMER, TransactionSigner, recorded, slots

pytestmark = [pytest.mark.component, pytest.mark.extended]

CONTRACT = Address(b"\xcd" * 20)


@pytest.fixture(scope="module")
def oracle() -> Iterator[Oracle]:
    with running() as one:
        yield one


def test_recorded_chain_matches_eels(oracle: Oracle) -> None:
    assert replayed(oracle, recorded("payloads_v1"))[:2] == (20, 99)


def test_chain_with_current_contracts_matches_eels(oracle: Oracle) -> None:
    comparison = Comparison(oracle, SPEC, lambda: Evm(MemoryRows(), SPEC))
    done = [comparison.block(*slot) for slot in slots()]
    assert comparison.tally.blocks == BLOCKS
    assert 0 < comparison.tally.failed < comparison.tally.transactions
    view = comparison.builder.at(comparison.head)
    asked = [
        (BEACON_ROOTS, slots()[-1].attributes.timestamp, slots()[-1].attributes.beacon_root),
        (BLOCK_HASHES, BLOCKS - 1, done[-2].name),
    ]
    for address, word, answer in asked:
        assert view.call(Address(NEWCOMER.address), address, word.to_bytes(32, "big")).output == answer


@pytest.mark.parametrize("seed", [*range(2), *each_seed(2, 2, pytest.mark.long)])
def test_random_contract_calls_match_eels(oracle: Oracle, seed: int) -> None:
    tally = fuzz.calls(oracle, seed, blocks=4, size=30)
    assert 0.2 < tally.failed / tally.transactions < 0.8
    assert tally.left_out


@pytest.mark.filterwarnings("ignore:SELFDESTRUCT:DeprecationWarning")
@pytest.mark.parametrize("seed", [*range(3), *each_seed(3, 3, pytest.mark.long)])
def test_random_bytecode_matches_eels(oracle: Oracle, seed: int) -> None:
    tally = fuzz.code(oracle, seed, blocks=4, size=30)
    assert 0.2 < tally.failed / tally.transactions < 0.8


def _compare_calls(oracle: Oracle, code: bytes, *offered: bytes) -> None:
    """Compare one block of calls to a contract with the given code."""
    accounts = {**Evm(MemoryRows(), SPEC)._accounts(SPEC), CONTRACT: GenesisAccount(0, 1, code)}
    comparison = Comparison(oracle, SPEC, lambda: fuzz.UnrestrictedEvm(MemoryRows(), SPEC, accounts))
    assert len(comparison.block(slots()[0].attributes, offered).receipts) == len(offered)


@pytest.mark.parametrize("kind", [CREATE, CREATE2], ids=["CREATE", "CREATE2"])
def test_unpatched_py_evm_differs_from_eels_on_oversized_init_code(
    oracle: Oracle, kind: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The EIP-3860 size limit is checked before the balance. The contract here creates with more value than it has."""

    def create(size: int) -> None:
        _compare_calls(oracle, creates(kind, 300, size) + b"\0", TransactionSigner().sign(ACCOUNTS[0], CONTRACT))

    for size in (INITCODE_BYTES_MAX, INITCODE_BYTES_MAX + 1):
        create(size)
    for patched in (CreateEIP3860, Create2EIP3860):
        (usual,) = patched.get_gas_cost.__defaults__ or ()
        monkeypatch.setattr(patched, "get_gas_cost", usual)
    create(INITCODE_BYTES_MAX)
    with pytest.raises(Disagreement, match="another state_root"):
        create(INITCODE_BYTES_MAX + 1)


def test_unpatched_py_evm_reports_less_gas_than_eels(oracle: Oracle, monkeypatch: pytest.MonkeyPatch) -> None:
    """Combine the EIP-7623 floor with a capped refund: set ten slots, then clear them with 3,000 bytes of data."""
    code, author = b"".join(b"\x5f\x35\x60" + bytes([slot]) + b"\x55" for slot in range(10)), TransactionSigner()
    said = (bytes(31) + b"\1", bytes(32) + b"x" * 3_000)
    offered = [author.sign(ACCOUNTS[0], CONTRACT, data) for data in said]
    _compare_calls(oracle, code, *offered)
    monkeypatch.setattr(_Vm, "finalize_gas_used", PragueVM.finalize_gas_used)
    with pytest.raises(Disagreement, match="another receipt_root"):
        _compare_calls(oracle, code, *offered)


OTHER = {"bloom": 7, "gas_used": 7}


@pytest.mark.parametrize("field", ROOTS)
def test_header_with_wrong_root_is_reported(oracle: Oracle, field: str) -> None:
    chain = recorded("payloads_v1")
    oracle.begin(chain.spec, chain.accounts)
    block = rlp.decode(chain.blocks[0][1], PragueBlock)
    other = block.copy(header=block.header.copy(**{field: OTHER.get(field, b"\7" * 32)}))
    with pytest.raises(Disagreement, match=f"block 1 has another {field} in EELS"):
        oracle.agree(rlp.encode(other))


def test_rejected_block_and_omitted_valid_transaction_are_reported(oracle: Oracle) -> None:
    chain = recorded("payloads_v1")
    oracle.begin(chain.spec, chain.accounts)
    with pytest.raises(Disagreement, match="block 2 is refused by EELS: InvalidBlock"):
        oracle.agree(chain.blocks[1][1])
    evm = Evm(MemoryRows(), SPEC)
    oracle.begin(SPEC, evm._accounts(SPEC))
    _, empty = evm.build(evm.genesis, slots()[0].attributes, [])
    with pytest.raises(Disagreement, match="block 1 could have had these in EELS"):
        oracle.agree(empty, [(0, TransactionSigner().sign(ACCOUNTS[0], CONTRACT))])
