"""Admission: proof of work bound to a node and checkpoint, difficulty retargeting, and pool registrations."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from blake3 import blake3
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Address, Network, NodeId
from consensus.members.admission import (
    DIFFICULTY_MAX,
    POOL_BYTES_MAX,
    POOL_KEYS_MAX,
    POOL_MEMBERS_MAX,
    REGISTRATION_BYTES_MAX,
    RETARGET,
    PoolRegistration,
    Registration,
    SignatureList,
    SignedPool,
    SignedRegistration,
    are_signed,
    is_proof,
    pool_id,
    pool_signable,
    read_pool,
    read_registration,
    registration_signable,
    retarget,
    work_of,
)
from consensus.records import pack
from consensus.signing import KeyPair, digest, verify, verify_as_is
from tests.consensus.worlds import NETWORK, key, named, sign_registration

ME, CHECKPOINT = NodeId(key(1).public), named(2)
LAST = (1 << 64) - 1
REGISTRATION = Registration(
    node=ME,
    era=LAST,
    checkpoint_hour=LAST,
    checkpoint=CHECKPOINT,
    nonce=bytes(16),
    era_key=named(3),
    vrf_key=named(4),
    address=Address(bytes(20)),
    pool=named(5),
    capacity=(1 << 63) - 1,
)
POOL = PoolRegistration(
    era=LAST,
    keys=tuple(key(number).public for number in range(3)),
    threshold=2,
    vrf_key=named(4),
    address=Address(bytes(20)),
    members=(ME,),
)


# ------------------------------------------------------------------ work


def test_proof_of_work_is_bound_to_network_node_and_checkpoint() -> None:
    works = [work_of(NETWORK, ME, CHECKPOINT, number.to_bytes(16, "big")) for number in range(4)]
    assert len({*works}) == len(works)
    index = min(range(4), key=works.__getitem__)
    nonce, most = index.to_bytes(16, "big"), (1 << 256) // works[index]
    assert most >= 2
    assert is_proof(NETWORK, ME, CHECKPOINT, nonce, most)
    assert not is_proof(NETWORK, ME, CHECKPOINT, nonce, most + 1)
    elsewhere = [
        work_of(Network(bytes(32)), ME, CHECKPOINT, nonce),
        work_of(NETWORK, NodeId(named(9)), CHECKPOINT, nonce),
        work_of(NETWORK, ME, named(9), nonce),
    ]
    assert len({*elsewhere, works[index]}) == 4


def test_work_matches_openssl_argon2id() -> None:
    password = blake3(b"lucid/admission/v1" + NETWORK + ME + CHECKPOINT).digest()
    made = Argon2id(salt=b"n" * 16, length=32, iterations=1, lanes=1, memory_cost=1 << 16).derive(password)
    assert work_of(NETWORK, ME, CHECKPOINT, b"n" * 16) == int.from_bytes(made, "big")


def test_any_nonce_is_valid_at_difficulty_one_or_less() -> None:
    for difficulty in (0, 1):
        assert is_proof(NETWORK, ME, CHECKPOINT, b"no nonce", difficulty)


def test_retarget_changes_difficulty_by_at_most_a_factor_of_four() -> None:
    assert retarget(1_000, 448, 448, 1) == 1_000
    assert retarget(1_000, 896, 448, 1) == 2_000
    assert retarget(1_000, 448 * 100, 448, 1) == 4_000
    assert retarget(1_000, 0, 448, 1) == 250
    assert retarget(1_000, 0, 448, 600) == 600
    assert retarget(DIFFICULTY_MAX, 1 << 30, 448, 1) == DIFFICULTY_MAX
    assert retarget(1_000, 3, 0, 1) == 3_000


@given(
    st.integers(1, DIFFICULTY_MAX),
    st.integers(0, 1 << 20),
    st.integers(0, 1 << 20),
    st.integers(1, 1 << 20),
)
def test_retarget_is_bounded_and_monotonic_in_admissions(
    difficulty: int, admitted: int, wanted: int, least: int
) -> None:
    adjusted = retarget(difficulty, admitted, wanted, least)
    assert least <= adjusted <= DIFFICULTY_MAX
    assert adjusted <= max(least, RETARGET * difficulty)
    assert adjusted >= min(DIFFICULTY_MAX, difficulty // RETARGET)
    assert retarget(difficulty, admitted + 1, wanted, least) >= adjusted
    if admitted <= wanted and least <= difficulty:
        assert adjusted <= difficulty


# ------------------------------------------------------------------ signature lists

MESSAGE = b"what is signed"
KEYS = [key(number) for number in range(5)]
PUBLIC = [one.public for one in KEYS]


def signatures(indexes: Sequence[int]) -> SignatureList:
    return SignatureList(
        sum(1 << index for index in indexes), tuple(KEYS[index].sign_as_is(MESSAGE) for index in sorted(indexes))
    )


def is_signed(one: SignatureList, threshold: int = 2, keys: Sequence[bytes] = PUBLIC) -> bool:
    return are_signed(one, keys, threshold, MESSAGE, verify_as_is)


@given(st.sets(st.integers(0, 4)), st.integers(1, 6))
def test_signature_list_requires_threshold(indexes: set[int], threshold: int) -> None:
    assert is_signed(signatures([*indexes]), threshold) == (len(indexes) >= threshold)


def test_every_signature_must_be_valid_and_match_the_mask() -> None:
    good = signatures([1, 3, 4])
    assert is_signed(good)
    assert not is_signed(replace(good, mask=0b01011))
    assert not is_signed(replace(good, mask=0b11110))
    assert not is_signed(replace(good, mask=0b10010))
    assert not is_signed(replace(good, signatures=good.signatures[:2]))
    assert not is_signed(replace(good, signatures=(*good.signatures, good.signatures[0])))
    assert not is_signed(replace(good, signatures=good.signatures[::-1]))
    assert not is_signed(replace(good, signatures=(*good.signatures[:2], bytes(64))))
    assert not is_signed(good, keys=PUBLIC[:4])
    assert not is_signed(replace(good, mask=0b111010))  # mask bit beyond the key list
    assert not are_signed(good, PUBLIC, 2, b"another message", verify_as_is)


@given(st.integers(0, 3 * 512 - 1))
def test_any_flipped_signature_bit_is_rejected(bit: int) -> None:
    good = signatures([0, 1, 2])
    whole = bytearray(b"".join(good.signatures))
    whole[bit // 8] ^= 1 << bit % 8
    changed = tuple(bytes(whole[at : at + 64]) for at in (0, 64, 128))
    assert not is_signed(replace(good, signatures=changed))


# ------------------------------------------------------------------ registration encoding


def test_signed_registration_round_trips_within_size_limit() -> None:
    one = sign_registration(REGISTRATION, key(1))
    assert read_registration(pack(one)) == one
    assert len(pack(one)) <= REGISTRATION_BYTES_MAX
    assert verify(ME, one.signature, "registration", NETWORK, pack(REGISTRATION))
    alone = sign_registration(replace(REGISTRATION, pool=None), key(1))
    assert read_registration(pack(alone)).registration.pool is None


@pytest.mark.parametrize(
    "changed",
    [
        {"nonce": bytes(15)},
        {"node": NodeId(bytes(33))},
        {"pool": b""},
        {"capacity": 1 << 63},
        {"capacity": -1},
        {"era": 1 << 64},
        {"address": Address(bytes(32))},
    ],
)
def test_registration_with_out_of_range_field_cannot_be_encoded(changed: dict[str, object]) -> None:
    with pytest.raises(MalformedError):
        pack(replace(REGISTRATION, **changed))  # type: ignore[arg-type]


def test_invalid_registration_bytes_are_malformed() -> None:
    with pytest.raises(MalformedError, match="too long"):
        read_registration(bytes(REGISTRATION_BYTES_MAX + 1))
    for data in (b"", pack(REGISTRATION), pack(SignedRegistration(REGISTRATION, bytes(64)))[:-1]):
        with pytest.raises(MalformedError):
            read_registration(data)


# ------------------------------------------------------------------ pools


def sign_pool(pool: PoolRegistration, indexes: Sequence[int], keys: Sequence[KeyPair] = KEYS) -> SignedPool:
    message = pool_signable(pool, NETWORK)
    made = tuple(keys[index].sign_as_is(message) for index in indexes)
    return SignedPool(pool, SignatureList(sum(1 << index for index in indexes), made))


def test_pool_id_depends_only_on_keys_threshold_and_network() -> None:
    name = pool_id(POOL, NETWORK)
    assert name == digest("pool", NETWORK, b"\x02" + b"".join(POOL.keys))
    assert pool_id(replace(POOL, era=1, members=(), vrf_key=named(9), address=Address(b"a" * 20)), NETWORK) == name
    for other in (replace(POOL, threshold=1), replace(POOL, keys=POOL.keys[:2]), replace(POOL, keys=POOL.keys[::-1])):
        assert pool_id(other, NETWORK) != name
    assert pool_id(POOL, Network(bytes(32))) != name


def test_largest_pool_round_trips_within_size_limit() -> None:
    many = [key(number) for number in range(POOL_KEYS_MAX)]
    largest = replace(
        POOL,
        keys=tuple(one.public for one in many),
        threshold=POOL_KEYS_MAX,
        members=tuple(NodeId(named(number)) for number in range(POOL_MEMBERS_MAX)),
    )
    one = sign_pool(largest, range(POOL_KEYS_MAX), many)
    assert len(pack(one)) <= POOL_BYTES_MAX
    assert read_pool(pack(one)) == one
    assert are_signed(one.signatures, largest.keys, 16, pool_signable(largest, NETWORK), verify_as_is)
    assert verify(POOL.keys[0], one.signatures.signatures[0], "pool registration", NETWORK, pack(largest))


@pytest.mark.parametrize(
    ("pool", "why"),
    [
        (replace(POOL, keys=(*POOL.keys, POOL.keys[0])), "twice"),
        (replace(POOL, members=(ME, ME)), "twice"),
        (replace(POOL, threshold=4), "fewer keys"),
        (replace(POOL, keys=(), threshold=1), "fewer keys"),
    ],
)
def test_pool_with_duplicates_or_too_few_keys_is_malformed(pool: PoolRegistration, why: str) -> None:
    with pytest.raises(MalformedError, match=why):
        read_pool(pack(sign_pool(pool, [0])))


def test_invalid_pool_bytes_are_malformed() -> None:
    with pytest.raises(MalformedError, match="too long"):
        read_pool(bytes(POOL_BYTES_MAX + 1))
    for data in (b"", pack(POOL), pack(sign_pool(POOL, [0, 1]))[:-1]):
        with pytest.raises(MalformedError):
            read_pool(data)
    for beyond in (replace(POOL, threshold=0), replace(POOL, threshold=17), replace(POOL, keys=POOL.keys * 6)):
        with pytest.raises(MalformedError):
            pack(beyond)


def test_registration_signature_is_bound_to_network() -> None:
    assert registration_signable(REGISTRATION, NETWORK) != registration_signable(REGISTRATION, Network(bytes(32)))
    assert registration_signable(REGISTRATION, NETWORK) == b"lucid/registration/v1" + NETWORK + pack(REGISTRATION)
