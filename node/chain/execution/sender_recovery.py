"""Makes py-evm recover the senders of transactions with libsecp256k1 where coincurve is not installed.

py-evm leaves that to eth-keys, which would then compute in Python, and make a block take four times as long.
"""

from eth_keys import backends
from eth_keys.backends.native.main import NativeECCBackend
from eth_keys.datatypes import PublicKey, Signature
from eth_keys.exceptions import BadSignature

from node.ethereum.secp256k1 import HAS_COINCURVE, recover_public_key


class RecoveringBackend(NativeECCBackend):
    """The portable backend of eth-keys, with Lucid's recovery of public keys."""

    def ecdsa_recover(self, msg_hash: bytes, signature: Signature) -> PublicKey:
        """Return the key that has signed a digest. Raises BadSignature."""
        point = recover_public_key(msg_hash, signature.to_bytes())
        if point is None:
            raise BadSignature("no public key can be recovered from the signature")
        return PublicKey(point, backend=self)


def speed_up_recovery() -> None:
    """Make RecoveringBackend this process's default, unless eth-keys has a fast one of its own."""
    if not HAS_COINCURVE:
        # Not through ECC_BACKEND_CLASS, which programs without this module would inherit.
        backends.get_default_backend_class = lambda: f"{__name__}.{RecoveringBackend.__name__}"
