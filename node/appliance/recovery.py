"""The vault passphrase that a Raspberry Pi image generates at first boot, and whether its owner has a copy elsewhere.

The vault, the backups and by default the key exports are all encrypted with it. While it exists only on the machine's
SD card, losing the card loses them all. The first-boot script (node/appliance/firstboot) hands it over and then creates
SAVED.
"""

import os
from pathlib import Path
from typing import Final

GENERATED: Final = Path("/etc/lucid-node.passphrase")
SAVED: Final = Path("/etc/lucid-node.passphrase.saved")


def is_only_here(file: str | Path) -> bool:
    """Return whether a file is the generated passphrase, and the owner has not confirmed a copy elsewhere."""
    try:
        return os.path.samefile(file, GENERATED) and not SAVED.exists()
    except OSError:
        return False


def remedy() -> str:
    """Return the instructions for saving a copy of the generated passphrase away from this machine."""
    return f"copy {GENERATED} to a safe place on another device, then run `sudo touch {SAVED}`"
