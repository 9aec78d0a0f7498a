"""The 2-of-3 multisig treasury: its setup, its signers and its orders."""
