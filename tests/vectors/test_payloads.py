"""Every release executes the recorded payload chain to the same block hashes and receipts."""

from pathlib import Path

import pytest

from node.chain.execution.rows import MemoryRows
from tests.vectors.payloads import Allotted, main, recorded


@pytest.mark.component
def test_version_1_payloads_execute_to_stored_hashes_and_receipts() -> None:
    chain = recorded("payloads_v1")
    evm = Allotted(MemoryRows(), chain.spec, chain.accounts)
    assert evm.genesis == chain.genesis
    parent = evm.genesis
    for attributes, payload, name, receipts in chain.blocks:
        done = evm.execute(parent, attributes, payload)
        assert done.name == name
        assert [(one.ok, one.gas_used, len(one.logs)) for one in done.receipts] == receipts
        parent = name


@pytest.mark.component
def test_generator_never_overwrites_recorded_chain(tmp_path: Path) -> None:
    assert main(tmp_path) == 0
    made = (tmp_path / "payloads_v1.json").read_text()
    assert main(tmp_path) == 1
    assert (tmp_path / "payloads_v1.json").read_text() == made


def test_recorded_chain_covers_successes_failures_and_grants() -> None:
    blocks = recorded("payloads_v1").blocks
    receipts = [one for *_, expected in blocks for one in expected]
    assert (len(blocks), len(receipts)) == (20, 99)
    assert {ok for ok, _, _ in receipts} == {True, False}
    assert {len(attributes.grants) for attributes, *_ in blocks} == {0, 2}
