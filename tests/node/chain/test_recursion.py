"""A process that runs the EVM refuses deeply nested JSON and does not crash."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize("module", ["node.chain.execution.evm", "node.joining.checkpoint", "node.testbed.sandbox.tvm"])
def test_nested_json_raises_after_importing_the_evm(module):
    program = f"import json, {module}; json.loads('[' * 1_000_000)"
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert result.returncode == 1
    assert "RecursionError" in result.stderr
