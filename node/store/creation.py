"""Creation of an LMDB store's data file, which gets its name only once it is complete and on disk.

LMDB itself names the file before it writes the header. A power cut or a full disk in between would leave an empty
file, which readers must take for a store that has lost its records.
"""

import os
from pathlib import Path

import lmdb

from node.store.integrity import DATA
from pipeline import durable


def create_data_file(path: Path) -> None:
    """Give a directory a store without rows, unless it has a store. Raises lmdb.Error or OSError.

    The caller must be the store's only writer.
    """
    if (path / DATA).exists():
        return
    unfinished = path / f"{DATA}.new"
    unfinished.unlink(missing_ok=True)
    lmdb.open(os.fsencode(unfinished), subdir=False, lock=False, mode=0o600).close()
    durable.sync(unfinished)
    durable.rename(unfinished, path / DATA)
