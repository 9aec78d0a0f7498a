"""Recognises the gaps that a recorder truthfully reports on a busy machine, on which no test may depend."""

import re
from typing import Final

BUSY_REASON: Final = re.compile("was still starting|was too busy|did not answer|did not take|answered for")
_GAP_LINE: Final = re.compile(r"\s*[Gg]ap of [\d.]+ s in the [\w, ]+: (.*)")


def without_busy_gaps(output: str) -> str:
    """Return the output of `record` or `verify` without the lines that report such a gap."""
    return "".join(line for line in output.splitlines(keepends=True) if not _is_busy_gap(line))


def _is_busy_gap(line: str) -> bool:
    gap = _GAP_LINE.match(line)
    return gap is not None and BUSY_REASON.search(gap[1]) is not None
