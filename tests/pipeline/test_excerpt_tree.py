"""The tree code gives the hashes of BLAKE3's official vectors and of the `blake3` package, from any of the blocks."""

import random

import pytest
from blake3 import blake3

from consensus.encoding import MalformedError
from pipeline.excerpts.tree import blocks_of, hidden_subtrees, root_hash, sibling_hashes
from tests.vectors.stored import vector

KEY = bytes(range(32))


def root_from(key: bytes, message: bytes, numbers: list[int]) -> bytes:
    data = b"".join(message[1024 * number : 1024 * (number + 1)] for number in numbers)
    return root_hash(key, len(message), numbers, data, sibling_hashes(key, message, numbers))


def test_official_vectors() -> None:
    official = vector("blake3")
    for case in official["cases"][1:]:  # the empty message has no block to disclose
        message = bytes(at % 251 for at in range(case["input_len"]))
        last = blocks_of(0, len(message))[-1]
        for number in {0, last // 2, last}:
            assert root_from(official["key"].encode(), message, [number]).hex() == case["keyed_hash"][:64]


@pytest.mark.parametrize("count", [*range(2, 19), 31, 33, 2048, 2049, 4099])
def test_random_blocks_give_the_hash_of_the_package(count: int) -> None:
    rng = random.Random(count)
    for rest in (1024, rng.choice([1, 63, 64, 65, 1023])):
        key, message = rng.randbytes(32), rng.randbytes(1024 * (count - 1) + rest)
        numbers = sorted(rng.sample(range(count), rng.randrange(1, count)))
        assert root_from(key, message, numbers) == blake3(message, key=key).digest()


def test_hidden_subtrees_are_as_large_as_possible() -> None:
    assert hidden_subtrees(11 * 1024, [3, 4]) == [range(2), range(2, 3), range(5, 6), range(6, 8), range(8, 11)]


def test_proof_fits_one_position_even_among_equal_blocks() -> None:
    message = bytes(4096)
    siblings = sibling_hashes(KEY, message, [0])
    roots = [root_hash(KEY, 4096, [number], bytes(1024), siblings) for number in range(4)]
    assert [root == blake3(message, key=KEY).digest() for root in roots] == [True, False, False, False]


@pytest.mark.parametrize(("numbers", "size", "hashes"), [([], 0, 1), ([2], 1024, 1), ([0], 1023, 1), ([0], 1024, 2)])
def test_wrong_lengths_are_refused(numbers: list[int], size: int, hashes: int) -> None:
    with pytest.raises(MalformedError):
        root_hash(KEY, 2048, numbers, bytes(size), bytes(32 * hashes))
