"""The names of an exhibit's files, by which `verify` recognises one without loading the video code."""

import re
from collections.abc import Collection
from typing import Final

VERSION_NAME: Final = "lucid-exhibit"
FIRST_RELEASES: Final = {1: "0.6.0", 2: "0.7.0", 3: "0.8.0"}
"""The oldest release that can check each version."""
VERSIONS: Final = tuple(FIRST_RELEASES)
DEFAULT_VERSION: Final = 2
"""Scripts and auditors rely on it, so a later version is written only on request or where it is needed."""
FORWARDED_VERSION: Final = 3
"""The first version whose proof may have a forwarded handover."""
VIDEO: Final = "video.mp4"
READABLE_TRAIL: Final = "trail.txt"
TRAIL: Final = "trail.jsonl"
PROOF: Final = "proof.tar"
FACTS: Final = "facts.html"
SUMS: Final = "SHA256SUMS"
REQUIRED_FILES: Final = (VERSION_NAME, VIDEO, READABLE_TRAIL, TRAIL, PROOF, FACTS, SUMS)
PARTS_MAX: Final = 20
"""How many stretches of one picture size get a file of their own."""
_DOCUMENT: Final = re.compile(r".*\.(pdf|docx?|odt|rtf|eml|msg|zip)|[ -~]*\.txt")
_OWN_WORDS: Final = re.compile(r"video|trail|proof|facts|sha256sums|lucid-exhibit")


def part_names(stretches: int) -> list[str]:
    """Return the paths of the further videos from version 2 on, for a video with this many stretches of one size."""
    count = min(stretches, PARTS_MAX) if stretches > 1 else 0
    return [f"parts/video-{number:02}.mp4" for number in range(1, count + 1)]


def is_enclosure(path: str) -> bool:
    """Return whether an added file is a document, such as a cover letter, that cannot pass for one of the exhibit's.

    Printing the page of facts gives facts.pdf. lucid_check.py and the auditor's page have the same rule.
    """
    name = path.rpartition("/")[2].lower()
    is_document = name.isprintable() and _DOCUMENT.fullmatch(name) is not None
    return name == "facts.pdf" or (is_document and not _OWN_WORDS.search(name))


def exhibit_directory(paths: Collection[str]) -> str | None:
    """Return the prefix of an exhibit's paths, or None if there is no exhibit among them.

    An exhibit without its version file is still recognised. Otherwise it would pass as a proof with other files.
    TRAIL alone is no sign, because people also extract it and pack it with a proof.
    """
    for path in sorted(paths):
        name = path.rpartition("/")[2]
        prefix = path.removesuffix(name)
        is_sign = name == FACTS or (name == READABLE_TRAIL and prefix + TRAIL in paths)
        if name == VERSION_NAME or (is_sign and prefix + PROOF in paths):
            return prefix
    return None
