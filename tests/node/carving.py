"""Recovers index entries from raw bytes, as someone with the keys could."""

import re
from contextlib import suppress

from consensus.encoding import MalformedError
from node.store.index import KIND, Index
from node.store.index_entry import key_id


def carve(masters, blobs):
    """Decrypt every index body of up to 4 kB that occurs anywhere in the given bytes."""
    index, plain = Index(masters), {}
    heads = re.compile(b"|".join(re.escape(KIND + key_id(master)) for master in masters))
    for blob in blobs:
        for start in (match.start() for match in heads.finditer(blob)):
            for end in range(start + 50, min(len(blob), start + 4000) + 1):
                if blob[start : start + 33] in plain:
                    break
                with suppress(MalformedError):
                    plain[blob[start : start + 33]] = index._open(blob[start:end]).update
    return b"".join(plain.values())
