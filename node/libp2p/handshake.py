"""libp2p's Noise handshake (XX with 25519, ChaChaPoly and SHA-256), without I/O.

    initiator ── e ──────────────────→ responder
              ←─ e, ee, s, es, proof ──
              ── s, se, proof ───────→ each side now has a cipher for each direction

A proof is a protobuf message with the node's Ed25519 key and its signature over this run's Noise key `s`. Holding `s`
therefore authenticates the node, and the proof is useless to anyone else. The Noise state machine comes from the
noiseprotocol package and the primitives from `cryptography`, so only the proof is implemented here. No state outlives
the process.

A daemon's proof also has a tag of its network. A node that has moved keeps its key and address, and without the tag it
and its former peers would connect and then ban each other for invalid messages.

All input is untrusted, and anything invalid raises MalformedError.

Source: noiseprotocol.org, revision 34 §5, §7.5; libp2p/specs noise/README.md ("The Libp2p Handshake Payload").
"""

import struct
from collections.abc import Callable
from itertools import count
from typing import Final, cast

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from google.protobuf.message import DecodeError
from noise.connection import Keypair, NoiseConnection
from noise.exceptions import NoiseValueError

from consensus.encoding import MalformedError
from consensus.ids import Network, NodeId
from consensus.signing import KeyPair, verify_as_is
from node.overlay.protobufs import message_classes
from node.overlay.wire import public_key_pb

NAME: Final = b"Noise_XX_25519_ChaChaPoly_SHA256"
_SIGNED_PREFIX: Final = b"noise-libp2p-static-key:"
_KEY_HEAD: Final = public_key_pb(NodeId(b""))
_PROOF: Final = message_classes("lucid.noise", {"Proof": "1 bytes key, 2 bytes signature, 100 bytes network"})("Proof")
_NONCE: Final = struct.Struct("<4xQ")
"""A message's number in its direction. Source: The Noise Protocol Framework, revision 34, section 12.3."""

Cipher = Callable[[bytes], bytes]


class Handshake:
    """One side of a handshake. Alternate `write` and `read`, the initiator writing first. The proof sets `peer`."""

    def __init__(self, keys: KeyPair, noise_secret: bytes, *, dialled: bool, network: Network | None = None) -> None:
        """Start a handshake with `noise_secret`, this run's 32-byte X25519 key."""
        self.peer: NodeId | None = None
        self._keys = keys
        self._network = network
        self._state = state = NoiseConnection.from_name(NAME)
        state.set_keypair_from_private_bytes(Keypair.STATIC, noise_secret)
        (state.set_as_initiator if dialled else state.set_as_responder)()
        state.start_handshake()
        # Keep a reference, because noiseprotocol discards this state after the last message.
        self._messages = state.noise_protocol.handshake_state
        self._is_first = True

    @property
    def finished(self) -> bool:
        """Whether all three messages have been exchanged and the peer is authenticated."""
        return self.peer is not None and bool(self._state.handshake_finished)

    def write(self) -> bytes:
        """Return our next message. Raises MalformedError if the peer's key is of low order."""
        proof = b"" if self._next_is_first() else self._proof()
        try:
            return bytes(self._state.write_message(proof))
        except ValueError as error:
            raise MalformedError("the peer's Noise key is unsafe: it is a curve point of low order") from error

    def read(self, message: bytes) -> None:
        """Process the peer's next message. Raises MalformedError, after which the handshake must be discarded."""
        try:
            payload = bytes(self._state.read_message(message))
        except (InvalidTag, NoiseValueError, ValueError) as error:
            raise MalformedError("invalid Noise handshake message") from error
        if not self._next_is_first():
            self.peer = _verify_proof(payload, self._messages.rs.public_bytes, self._network)

    def ciphers(self) -> tuple[Cipher, Cipher]:
        """Return the encrypt and decrypt functions of a finished handshake.

        Encryption takes at most 65,519 bytes, and decryption raises MalformedError.
        """
        # The package wraps each message in three more calls, which cost as much as the cipher.
        protocol = self._state.noise_protocol
        encrypt = ChaCha20Poly1305(protocol.cipher_state_encrypt.k).encrypt
        decrypt = ChaCha20Poly1305(protocol.cipher_state_decrypt.k).decrypt
        sent, received = count(), 0

        def unseal(message: bytes) -> bytes:
            nonlocal received
            try:
                plain = decrypt(_NONCE.pack(received), message, None)
            except InvalidTag:
                raise MalformedError("a Noise message was tampered with") from None
            received += 1
            return plain

        return lambda plain: encrypt(_NONCE.pack(next(sent)), plain, None), unseal

    def _next_is_first(self) -> bool:
        first = self._is_first
        self._is_first = False
        return first

    def _proof(self) -> bytes:
        signature = self._keys.sign_as_is(_SIGNED_PREFIX + self._messages.s.public_bytes)
        node = NodeId(self._keys.public)
        proof = _PROOF(key=public_key_pb(node), signature=signature)
        if self._network is not None:
            proof.network = _network_tag(self._network, node)
        return cast("bytes", proof.SerializeToString())


def _network_tag(network: Network, node: NodeId) -> bytes:
    """Return a value that identifies a node's network only to those who know its ID."""
    return blake3(network + node, derive_key_context="lucid/network tag/v1").digest(16)


def _verify_proof(payload: bytes, noise_public: bytes, network: Network | None) -> NodeId:
    try:
        proof = _PROOF.FromString(payload)
    except DecodeError as error:
        raise MalformedError("the peer's identity proof in the Noise handshake is not valid protobuf") from error
    head = proof.key[: len(_KEY_HEAD)]
    node = NodeId(proof.key[len(_KEY_HEAD) :])
    if head != _KEY_HEAD or not verify_as_is(node, proof.signature, _SIGNED_PREFIX + noise_public):
        raise MalformedError("the Noise key is not signed by an Ed25519 key")
    if network is not None and proof.network and proof.network != _network_tag(network, node):
        raise MalformedError("it belongs to another network")
    return node
