"""A verifier for the rotation records that a node signs and stores. The product itself never verifies them."""

from consensus.encoding import MalformedError
from consensus.ids import Network, NodeId
from consensus.records import unpack
from consensus.signing import verify
from node.tor.onion import OnionRotation, SignedOnion


def verified_rotation(data: bytes, identity: NodeId, network: Network) -> OnionRotation:
    """Return the rotation in `data`. Raises MalformedError unless exactly the required keys have signed it."""
    signed = unpack(SignedOnion, data)
    rotation = unpack(OnionRotation, signed.body)
    if rotation.identity != identity:
        raise MalformedError("the rotation is for another identity")
    signatures: list[tuple[bytes, bytes | None]] = [(identity, signed.by_identity)]
    if not rotation.emergency:
        signatures += [(rotation.old, signed.by_old), (rotation.new, signed.by_new)]
    elif signed.by_old is not None or signed.by_new is not None:
        raise MalformedError("an emergency rotation has only the identity's signature")
    for key, signature in signatures:
        if signature is None or not verify(key, signature, "onion-rotation", network, signed.body):
            raise MalformedError("a signature is invalid or missing")
    return rotation
