"""The caches of library functions take effect, and change no result."""

import pytest
from eth.vm.code_stream import CodeStream

from consensus.signing import KeyPair, verify_as_is
from tests.library_caches import ARGUMENT_BYTES_MAX, caching


@pytest.mark.parametrize(
    ("argument", "count"),
    [(b"a", 1), (bytearray(1), 2), (bytes(ARGUMENT_BYTES_MAX + 1), 2)],
    ids=["short", "mutable", "long"],
)
def test_only_short_bytes_are_cached_and_callers_may_change_a_result(argument, count):
    calls = []
    nest = caching(lambda data: calls.append(data) or [[data]])
    nest(argument)[0].clear()
    assert nest(argument) == [[argument]]
    assert len(calls) == count


def test_cached_signature_is_valid_only_for_its_key_and_message():
    ours, other = (KeyPair.from_seed(byte * 32) for byte in (b"a", b"b"))
    assert KeyPair.from_seed(b"a" * 32).public is ours.public
    signature = ours.sign_as_is(b"yes")
    attempts = [(ours, b"yes"), (ours, b"no"), (other, b"yes")] * 2
    assert [verify_as_is(keys.public, signature, text) for keys, text in attempts] == [True, False, False] * 2


def test_jump_targets_are_shared_only_within_the_same_code():
    after_stop, after_push = bytes.fromhex("005b"), bytes.fromhex("605b")
    assert [CodeStream(code).is_valid_opcode(1) for code in (after_stop, after_push) * 2] == [True, False] * 2
    assert CodeStream(after_push).invalid_positions == {1}
