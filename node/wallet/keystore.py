"""Export of an account key for other wallets: Web3 Secret Storage version 3, with scrypt and AES-128-CTR.

scrypt derives 32 bytes from the passphrase. The first 16 are the AES key. The MAC, which reveals a wrong passphrase, is
the keccak of the other 16 and the ciphertext.

Source: the Web3 Secret Storage definition of ethereum.org.
"""

import json
import os
import uuid
from typing import Final

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from consensus.ids import Address, keccak256
from node.files.output_files import output

WORK: Final = {"n": 1 << 17, "r": 8, "p": 1}
"""The scrypt parameters: 128 MiB, like the vault. ethers uses the same, and MetaMask accepts them."""


def keystore(secret: bytes, address: Address, passphrase: bytes) -> bytes:
    """Return the keystore file. Anyone with the file and the passphrase controls the account."""
    salt = os.urandom(32)
    vector = os.urandom(16)
    derived = Scrypt(salt, 32, **WORK).derive(passphrase)
    cipher = Cipher(algorithms.AES(derived[:16]), modes.CTR(vector)).encryptor()
    sealed = cipher.update(secret) + cipher.finalize()
    return json.dumps(
        {
            "version": 3,
            "id": str(uuid.UUID(bytes=os.urandom(16), version=4)),
            "address": address.hex(),
            "crypto": {
                "cipher": "aes-128-ctr",
                "cipherparams": {"iv": vector.hex()},
                "ciphertext": sealed.hex(),
                "kdf": "scrypt",
                "kdfparams": {"dklen": 32, "salt": salt.hex(), **WORK},
                "mac": keccak256(derived[16:] + sealed).hex(),
            },
        },
        indent=2,
    ).encode()


def create_account(out: str, passphrase: bytes) -> Address:
    """Generate an account, write its key to a new keystore file, and return its address."""
    from node.ethereum.secp256k1 import address_of  # slow to load, and the other account commands do not need it

    secret = os.urandom(32)
    address = address_of(secret)
    with output(out) as file:
        file.write(keystore(secret, address, passphrase))
    return address
