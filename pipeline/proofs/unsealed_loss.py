"""What is known of a session whose only faults are journal bytes that its recovery could not read.

Releases up to 0.6.0 signed the end that a power cut leaves in a journal as a change. Those records stay faults, but
they say nothing against the sealed data. page/report.mjs and lucid_check.py follow the same rule.
"""

import re
from typing import Final

from pipeline.proofs.bundle import Verdict

_UNREADABLE: Final = re.compile(
    "the header of the journal of [a-z]+/[0-9]+ was changed|the journal of [a-z]+/[0-9]+: record [0-9]+ "
    "(?:does not authenticate|was changed; ([0-9]{1,12}) bytes are lost)"
)


def describe_unsealed_loss(verdict: Verdict) -> str | None:
    """Return the sentences that explain a verdict, or None if it has no fault or another one."""
    losses = [loss for fault in verdict.faults if (loss := _UNREADABLE.fullmatch(fault.reason))]
    if not losses or len(losses) < len(verdict.faults):
        return None
    counted = sum(int(loss[1] or 0) for loss in losses)
    amount = str(counted) if all(loss[1] for loss in losses) else f"More than {counted}" if counted else "Some"
    return (
        f"The {'sealed data is' if verdict.with_chunks else 'signed records are'} unchanged. "
        f"{amount} bytes were lost before sealing, by a power cut or a change, which the proof cannot tell apart."
    )
