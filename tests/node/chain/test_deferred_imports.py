"""The rarely used parts of the Ethereum libraries are imported on first use, and then work."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.component

PROBE = """
import sys
from types import SimpleNamespace
import node.chain.worker, node.daemon.wiring
from eth.vm.forks.prague.computation import PragueComputation

loaded = [name for name in ("httpx", "pydantic", "py_ecc.optimized_bls12_381") if name in sys.modules]
assert not loaded, loaded
# EIP-2537: BLS12_G1ADD is at 0x0b, takes two points of 128 bytes, and 375 gas; the second here is the point at infinity.
x = "17f1d3a73197d7942695638c4fa9ac0fc3688c4f9774b905a14e3a3f171bac586c55e83ff97a1aeffb3af00adb22c6bb"
y = "08b3f481e3aaa0f1a09e30ed741d8ae4fcf5e095d5d00af600db18cb2c04b3edd03cc744a2888ae40caa232946c5e7e1"
point = b"".join(bytes(16) + bytes.fromhex(part) for part in (x, y))
paid = []
call = SimpleNamespace(
    msg=SimpleNamespace(data=point + bytes(128)), consume_gas=lambda gas, reason: paid.append(gas), output=b""
)
add = PragueComputation.get_precompiles()[bytes(19) + b"\\x0b"]
for _ in range(2):
    add(call)
    assert call.output == point
assert paid == [375, 375]
from eth_utils import CamelModel, __version__, network_from_chain_id
assert "pydantic" in sys.modules and __version__ and network_from_chain_id(1).name == "Ethereum Mainnet"
"""  # noqa: E501


def test_curve_and_http_modules_are_imported_lazily() -> None:
    done = subprocess.run([sys.executable, "-P", "-c", PROBE], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
