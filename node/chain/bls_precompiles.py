"""BLS12-381 in py-evm from the first call of one of its precompiles on.

py_ecc computes tables as it is imported, which took a quarter of the start of each process with an EVM; hardly a contract calls them.
Until then functions stand in their place, so `defer` comes before py-evm's first import.
"""

import sys
from collections.abc import Callable
from importlib import import_module
from types import ModuleType
from typing import Any, Final

PACKAGE: Final = "eth.precompiles.bls12_381"
NAMES: Final = (
    "bls12_g1_add",
    "bls12_g1_msm",
    "bls12_g2_add",
    "bls12_g2_msm",
    "bls12_map_fp2_to_g2",
    "bls12_map_fp_to_g1",
    "bls12_pairing_check",
)


def defer() -> None:
    """Has py-evm find the stand-ins; where it was imported already nothing is gained, and nothing is changed."""
    if "eth.precompiles" not in sys.modules and PACKAGE not in sys.modules:
        stand_ins = ModuleType(PACKAGE)
        vars(stand_ins).update({name: _stand_in(name) for name in NAMES})
        sys.modules[PACKAGE] = stand_ins


def _stand_in(name: str) -> Callable[[Any], Any]:
    def precompile(computation: Any) -> Any:
        if not hasattr(sys.modules[PACKAGE], "__path__"):  # a package has one, and the stand-ins have none
            del sys.modules[PACKAGE]
            import_module(PACKAGE)
        return getattr(sys.modules[PACKAGE], name)(computation)

    return precompile
