"""Passphrases of accounts cost next to nothing here: tests try dozens, and test_accounts has what one costs in
truth.
"""

import pytest


@pytest.fixture(autouse=True)
def cheap_passphrases(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.web.accounts.OPS", 1)
    monkeypatch.setattr("node.web.accounts.MEMORY_BYTES", 8 << 10)
