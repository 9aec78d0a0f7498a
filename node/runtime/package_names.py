"""Keeps a program's own files from hiding Lucid's packages, whose names are common ones."""

import os
import sys
import warnings
from importlib.machinery import PathFinder
from importlib.util import find_spec, module_from_spec


def claim_packages(directory: str) -> None:
    """Import a package from `directory` if the running script has its name. Warn about any other module that has."""
    script = getattr(sys.modules.get("__main__"), "__file__", None)
    for name in ("consensus", "pipeline", "contracts"):
        spec = find_spec(name)
        if spec is None or spec.origin is None or spec.origin.startswith(os.path.join(directory, name, "")):
            continue
        is_script = script and os.path.realpath(script) == os.path.realpath(spec.origin)
        if is_script and (own := PathFinder.find_spec(name, [directory])) and own.loader:
            sys.modules[name] = module_from_spec(own)
            own.loader.exec_module(sys.modules[name])
        else:
            fix = "rename it, or install Lucid in an environment of its own"
            warnings.warn(f"{spec.origin} hides Lucid's package `{name}`: {fix}", RuntimeWarning, stacklevel=2)
