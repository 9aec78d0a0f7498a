"""The tests' memory of derived keys."""

import os

from tests import derived_keys
from tests.derived_keys import remembering


def test_key_from_a_fork_is_reused_only_for_the_same_arguments(monkeypatch):
    monkeypatch.setattr(derived_keys, "SLOTS", 1)
    derived = []
    derive = remembering(lambda size, secret: derived.append(secret) or secret * size)
    if not (child := os.fork()):
        os._exit(derive(32, b"a") != b"a" * 32)
    assert os.waitpid(child, 0)[1] == 0
    requests = [(32, b"a"), (32, b"b"), (16, b"b"), (200, b"c"), (16, b"b")]
    assert [derive(*request) for request in requests] == [secret * size for size, secret in requests]
    assert derived == [b"b", b"b", b"c"]
