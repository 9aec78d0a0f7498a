"""Key management: the vault, passphrases, rotation, device pairing, and hardware signers."""
