"""What `verify` prints about the files beside an exhibit's proof."""

from typing import TYPE_CHECKING

from node.text.console import Console
from pipeline.exhibits.names import PROOF

if TYPE_CHECKING:
    from node.proofs.exhibit_check import ExhibitVerdict


def print_not_compared(name: str, exhibit: "ExhibitVerdict", console: Console) -> None:
    """State that an exhibit could not be decrypted. No verdict on its proof may stand beside that."""
    console.say(
        f"NOT CHECKED: the video, the trail and the page of facts in {name} were NOT compared with its proof.",
        f"  {exhibit.not_compared}",
        f"  Do not rely on them. To check only the signed records, unpack the exhibit and verify its {PROOF}.",
    )


def print_not_covered(exhibit: "ExhibitVerdict", console: Console) -> None:
    """State that only added documents keep an exhibit from being intact."""
    names = ", ".join(map(repr, exhibit.not_covered))
    console.say(
        f"PARTLY COVERED: the exhibit's own files match its proof, but NOT COVERED: {names}.",
        "  The times were not checked. For the full verdict, verify the exhibit without those files.",
    )
    if exhibit.lost:
        print_loss(exhibit, console)


def print_loss(exhibit: "ExhibitVerdict", console: Console) -> None:
    """State that an exhibit's recording lost bytes before it was sealed."""
    console.say(
        "LOST DATA: this exhibit matches its proof, but a part of the recording is missing.", f"  {exhibit.lost}"
    )


def print_match(exhibit: "ExhibitVerdict", console: Console) -> None:
    """State that an exhibit's files are those of its proof. Every page of facts quotes the first sentence."""
    console.say(
        "The video, the trail and the page of facts are those of the proof.",
        f"  video    SHA-256 {exhibit.video_sha256}",
    )
