"""Creating a data directory with new keys and the initial settings."""

from node.admin_log.unlocked import offer_identity
from node.config import Home
from node.output_files import output
from node.settings import INITIAL_SETTINGS
from node.wallet.vault import Secrets, seal_vault


def create_home(home: Home, phrase: bytes) -> Secrets:
    """Create the directory and a vault with this passphrase, and return the keys. Raises CommandError."""
    secrets = Secrets.generate()
    data = seal_vault(secrets, phrase)
    home.create(INITIAL_SETTINGS)
    home.node_id.write_text(f"{secrets.identity.public.hex()}\n")
    with output(home.vault, len(data)) as out:  # written last, because the vault marks the directory as initialised
        out.write(data)
    offer_identity(home.admin_log, secrets.identity)
    return secrets
