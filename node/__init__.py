"""The Lucid node: its command line, its daemon, and all other code that performs I/O."""

import os

from node.runtime.package_names import claim_packages

claim_packages(os.path.dirname(os.path.dirname(__file__)))

from consensus.module_aliases import install  # noqa: E402 - only now is this name certain to be Lucid's

install()
