"""The number of examples that property tests try."""

import os
from typing import Final

EXAMPLES: Final = int(os.environ.get("LUCID_EXAMPLES", "20"))
"""The default for a property test; `./lucid fuzz` raises it."""


def examples(percent: int) -> int:
    """Return a percentage of the default, for a test whose examples are expensive or rarely find anything."""
    return max(1, EXAMPLES * percent // 100)
