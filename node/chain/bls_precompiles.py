"""Lazy loading of py-evm's BLS12-381 precompiles.

py_ecc computes tables on import, which took a quarter of the startup time of every process with an EVM, although few
contracts use these precompiles. Placeholders stand in until the first call. Call `defer` before importing py-evm.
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
    """Install placeholders that load the BLS precompiles on first use. Does nothing if py-evm is already imported."""
    if "eth.precompiles" not in sys.modules and PACKAGE not in sys.modules:
        stand_ins = ModuleType(PACKAGE)
        vars(stand_ins).update({name: _stand_in(name) for name in NAMES})
        sys.modules[PACKAGE] = stand_ins


def _stand_in(name: str) -> Callable[[Any], Any]:
    def precompile(computation: Any) -> Any:
        if not hasattr(sys.modules[PACKAGE], "__path__"):  # only the real package has __path__
            del sys.modules[PACKAGE]
            import_module(PACKAGE)
        return getattr(sys.modules[PACKAGE], name)(computation)

    return precompile
