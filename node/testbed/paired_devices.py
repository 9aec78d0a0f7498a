"""Two devices of one owner in a devnet: pairing them, and editing a session on both at once."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from node.home.data_directory import Home
from node.joining.initialising import InitRequest, init_node
from node.joining.pairing import read_offer, write_offer
from node.runtime.nursery import run_concurrently
from node.sessions import calls
from node.sessions.local_fallback import NodeCaller
from node.testbed.activity import ID_DIGITS
from node.testbed.cli_runner import ask_in_thread
from node.testbed.devnet import DevNode

LABELS: Final = ("Invoices", "Tax audit")
NOTE: Final = "Checked on the train"
"""The second device's. Whichever label arrives first, the result then has something from each device."""


@dataclass(frozen=True, slots=True)
class MergedEdits:
    """A session's label and notes on one device."""

    label: str
    notes: list[str]

    def lines(self, first: DevNode, second: DevNode) -> list[str]:
        """Return each device's edits, and the result."""
        notes = " and ".join(f'"{note}"' for note in self.notes)
        return [
            f'{first.node.hex()[:ID_DIGITS]} set the label "{LABELS[0]}"',
            f'{second.node.hex()[:ID_DIGITS]} set the label "{LABELS[1]}" at the same moment, and added a note',
            f'both now show the label "{self.label}", with the {"note" if len(self.notes) == 1 else "notes"} {notes}',
        ]


def create_paired(first: Home, second: Home) -> None:
    """Create two data directories that share their owner's keys, as `pair offer` and `init --pair` do. Blocks."""
    file = first.path.with_name("pairing-offer")
    init_node(first, InitRequest(None))
    code = write_offer(NodeCaller(first, None), file, "desktop").code
    offer = read_offer(str(file), "laptop", lambda: code)
    init_node(second, InitRequest(None, pairing=offer))
    offer.discard()


async def edits_on(device: DevNode, session: str) -> MergedEdits | None:
    """Return what a device shows of a session, or None if it has not heard of it."""
    listing = await ask_in_thread(device.home.path, calls.ANNOTATIONS, calls.AnnotationsArguments(sessions=[session]))
    rows = (MergedEdits(row["label"], [note["text"] for note in row["notes"]]) for row in listing["sessions"])
    return next(rows, None)


async def edit_on_both(devices: Sequence[DevNode], session: str) -> None:
    """Give a session a different label on each device at once, and a note on the second."""
    edits = [(device, calls.LABEL, label) for device, label in zip(devices, LABELS, strict=True)]
    await run_concurrently(
        *(
            partial(ask_in_thread, device.home.path, call, calls.SessionTextArguments(session=session, text=text))
            for device, call, text in (*edits, (devices[1], calls.NOTE, NOTE))
        )
    )
