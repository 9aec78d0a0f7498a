"""`python -m tests.decade.chainless run` is `lucid-node run` without a chain.

A network file can switch the chain off only with an era of two epochs, in which receipts would be renewed every two
hours.
"""

import sys
from unittest.mock import patch

from node.cli import main


def without_chain():
    return patch("node.daemon.context.parameter_problem", lambda _genesis: "this test has no chain")


if __name__ == "__main__":
    with without_chain():
        sys.exit(main(sys.argv[1:]))
