"""The names of an exhibit's files, by which `verify` recognises one without loading the video code."""

from collections.abc import Collection
from typing import Final

VERSION_NAME: Final = "lucid-exhibit"
VERSION: Final = b"1\n"
VIDEO: Final = "video.mp4"
READABLE_TRAIL: Final = "trail.txt"
TRAIL: Final = "trail.jsonl"
PROOF: Final = "proof.tar"
FACTS: Final = "facts.html"
SUMS: Final = "SHA256SUMS"
REQUIRED_FILES: Final = (VERSION_NAME, VIDEO, READABLE_TRAIL, TRAIL, PROOF, FACTS, SUMS)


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
