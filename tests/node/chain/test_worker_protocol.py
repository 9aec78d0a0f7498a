"""The execution worker's verbs: mypy checks their use, each has a handler, and the daemon needs no EVM for them."""

import re
import subprocess
import sys
from unittest.mock import Mock

from node.chain import worker
from node.chain.engine import Engine
from node.chain.execution.evm import Evm
from node.chain.execution.rows import MemoryRows
from node.chain.execution.worker_protocol import Verb, Verbs
from node.chain.old_blocks import history_verbs
from tests.costs import ROOT
from tests.node.chain.reward_chain import SPEC

USES = """
from consensus.ids import Address, Digest
from node.chain.execution.worker_protocol import Verbs
from node.chain.executor import Executor

async def use(executor: Executor, name: Digest, account: Address) -> None:
    ((nonce, wei),) = await executor.ask(Verbs.ACCOUNTS, name, [account])
    await executor.ask("known", name)  # arg-type
    await executor.ask(Verbs.UNKNOWN, name)  # attr-defined
    await executor.ask(Verbs.KNOWN)  # call-arg
    await executor.ask(Verbs.KNOWN, name, name)  # call-arg
    await executor.ask(Verbs.KNOWN, name, extra=name)  # call-arg
    await executor.ask(Verbs.KNOWN, account)  # arg-type
    nonce + wei  # operator
    first, last = await executor.ask(Verbs.BLOCKS_BETWEEN, 0, 1)  # misc

def knows(name: Digest) -> bool: return True

Verbs.KNOWN.handled_by(knows)
Verbs.RECEIPTS.handled_by(knows)  # arg-type
Verbs.REPLAY.handled_by(lambda: None)  # arg-type
"""
"""Each wrong line ends with the code of the error that mypy must report."""


def test_mypy_refuses_wrong_verbs_arguments_results_and_handlers(tmp_path):
    (uses := tmp_path / "uses.py").write_text(USES)
    checked = ["consensus/ids.py", "node/chain/execution/worker_protocol.py", "node/chain/executor.py", uses]
    options = ["--config-file=", "--follow-imports=skip", "--no-site-packages", "--cache-dir=/dev/null"]  # for speed
    done = subprocess.run(
        [sys.executable, "-m", "mypy", *options, *checked], cwd=ROOT, capture_output=True, text=True, check=False
    )
    reported = dict(re.findall(r"uses\.py:(\d+): error: .*\[([a-z-]+)\]$", done.stdout, re.MULTILINE))
    lines = enumerate(USES.splitlines(), 1)
    assert reported == {str(number): line.split("# ")[1] for number, line in lines if "# " in line}, done


def test_every_verb_has_its_own_name_and_a_handler():
    engine = Engine(Evm(MemoryRows(), SPEC), SPEC)
    worker._add_storage_verbs(engine, Mock(), Mock())
    declared = [verb for verb in vars(Verbs).values() if isinstance(verb, Verb)]
    assert sorted(declared) == sorted([*engine.verbs, *history_verbs(Mock(), Mock(), Mock())])


def test_client_does_not_import_the_evm():
    code = "import sys, node.chain.executor; print(sorted({'eth', 'node.chain.engine'} & sys.modules.keys()))"
    assert subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True) == "[]\n"
