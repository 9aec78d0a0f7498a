"""Loads the rarely used parts of the Ethereum libraries on first use.

py_ecc computes tables on import, although few contracts use the BLS precompiles. eth_utils and eth_typing import all
their modules, and with them pydantic, a parser generator and a list of all public chains. Together that would double
the start-up time of a process with an EVM. Call `defer` before importing any of these libraries.
"""

import re
import sys
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from types import ModuleType
from typing import Any, Final

BLS_PACKAGE: Final = "eth.precompiles.bls12_381"
BLS_PRECOMPILES: Final = (
    "bls12_g1_add",
    "bls12_g1_msm",
    "bls12_g2_add",
    "bls12_g2_msm",
    "bls12_map_fp2_to_g2",
    "bls12_map_fp_to_g1",
    "bls12_pairing_check",
)
REEXPORTING_PACKAGES: Final = ("eth_typing", "eth_utils")
_REEXPORT: Final = re.compile(r"^from (\.\w+) import \(([\w\s,]+)\)", re.MULTILINE)


def defer() -> None:
    """Install the placeholders. A library that is already imported stays as it is."""
    for package in REEXPORTING_PACKAGES:
        if package not in sys.modules:
            _defer_reexports(package)
    if "eth.precompiles" not in sys.modules and BLS_PACKAGE not in sys.modules:
        stand_ins = ModuleType(BLS_PACKAGE)
        vars(stand_ins).update({name: _stand_in(name) for name in BLS_PRECOMPILES})
        sys.modules[BLS_PACKAGE] = stand_ins


def _defer_reexports(name: str) -> None:
    """Install a package that imports a submodule when one of its names is requested.

    Any other request runs the package's real `__init__`, so a change in its form costs only time.
    """
    spec: Any = find_spec(name)
    package = module_from_spec(spec)
    imports = _REEXPORT.findall(spec.loader.get_source(name) or "")
    owners = {export: submodule for submodule, exports in imports for export in re.findall(r"\w+", exports)}

    def load(attribute: str) -> object:
        if attribute in owners:
            setattr(package, attribute, getattr(import_module(owners[attribute], name), attribute))
        elif vars(package).pop("__getattr__", None):
            spec.loader.exec_module(package)
        return getattr(package, attribute)

    vars(package)["__getattr__"] = load
    sys.modules[name] = package


def _stand_in(name: str) -> Callable[[Any], Any]:
    def precompile(computation: Any) -> Any:
        if not hasattr(sys.modules[BLS_PACKAGE], "__path__"):  # only the real package has __path__
            del sys.modules[BLS_PACKAGE]
            import_module(BLS_PACKAGE)
        return getattr(sys.modules[BLS_PACKAGE], name)(computation)

    return precompile
