"""The oldest release of Lucid that can check an exported file. Tests run each release to confirm it."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from node.proofs.bundles import PreparedBundle
from pipeline.exhibits.names import FIRST_RELEASES

if TYPE_CHECKING:
    from pipeline.exhibits.files import Exhibit

VERIFIER_ADVICE: Final = "Checking {} needs Lucid {} or later. The tools of an older release may wrongly say NOT VALID."


def oldest_verifier(prepared: PreparedBundle, exhibit: "Exhibit | None", *, is_playable: bool, is_excerpt: bool) -> str:
    """Return the release that introduced the newest format in a file.

    Anchors do not count, because the network file decides which release can check them. Release 0.1.0 is never
    named, because 0.2.0 reports the same version.
    """
    if exhibit is not None:
        return FIRST_RELEASES[exhibit.version]
    if is_excerpt:
        return "0.5.0"
    if is_playable and prepared.is_received:
        return "0.8.0"
    return "0.2.0" if prepared.timestamps is None else "0.3.0"


def newest_release(releases: Iterable[str]) -> str | None:
    """Return the oldest verifier for a set of files, given that of each."""
    return max(releases, key=lambda release: [*map(int, release.split("."))], default=None)
