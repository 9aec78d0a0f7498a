"""What each process imports at start-up, and that nothing else changes for the garbage collector."""

import gc
import subprocess
import sys
from types import ModuleType

import pytest

from node.runtime.startup import permanent_imports


@pytest.mark.parametrize("imports", [False, True])
def test_only_a_block_that_imports_exempts_objects(imports, monkeypatch):
    frozen = []
    monkeypatch.setattr(gc, "freeze", lambda: frozen.append(True))
    with permanent_imports():
        assert not gc.isenabled()
        if imports:
            monkeypatch.setitem(sys.modules, "newly_imported", ModuleType("newly_imported"))
    assert gc.isenabled()
    assert len(frozen) == imports


def test_collector_resumes_after_a_failed_import():
    with pytest.raises(ImportError), permanent_imports():
        __import__("no_such_module")
    assert gc.isenabled()


@pytest.mark.component
@pytest.mark.parametrize(
    ("program", "unused"),
    [
        (
            "node.commands.operation.run",
            (
                "Crypto google rlp noise node.daemon.context node.libp2p node.backup.restores.restore "
                "consensus.machine.signatory"
            ),
        ),
        (
            "node.health.upkeep_catalog",
            (
                "trio node.backup.upkeep_jobs node.health.lost_files node.health.monitor node.search.indexer "
                "node.sessions.read_home node.sessions.timestamps.requests"
            ),
        ),
        ("node.web.__main__", "Crypto pycrdt rlp"),
        ("node.daemon.wiring", "pycrdt eth_utils pydantic"),
        ("node.chain.worker", "eth_abi"),
        ("node.tron.worker", "Crypto cryptography"),
        ("consensus.module_aliases", "importlib.abc"),
    ],
)
def test_a_process_starts_without_the_code_that_it_may_never_use(program, unused):
    probe = f"import sys, {program}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", probe], text=True).split()
    assert not {*unused.split()} & {*loaded}


IDLE_CALLS = """
import sys
from node.chain import contract_calls as calls
from node.chain.execution.transactions import sign

word, account = bytes(range(32)), bytes(range(20))
listed = calls.ListCommitment(1, word, 1)
calls.calldata("LucidToken", "balanceOf", account)
calls.commit_credits(listed, 1, [word, word])
calls.enrol_voters(listed, 1, [word, word], [calls.VoterEntry(0, account, True)], [[word]])
sign(word, 1, 0, *calls.mint(calls.BlockReward(1, account, 1), 1, [word, word]))
print(*sys.modules)
"""


@pytest.mark.component
def test_proposing_a_block_loads_no_ethereum_codec():
    loaded = subprocess.check_output([sys.executable, "-c", IDLE_CALLS], text=True).split()
    assert not {"eth_abi", "rlp"} & {*loaded}
