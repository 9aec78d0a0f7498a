"""An authenticator app can tell the entries of different machines apart."""

from unittest.mock import Mock

import pytest

from node.wallet.sign_in_factors import otpauth


def test_labels_name_the_machine_and_differ_even_with_the_same_host_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.uname", lambda: Mock(nodename="raspberrypi.local"))
    labels = {otpauth("phone", letter * 32).partition("?")[0] for letter in "AB"}
    assert [label[:-4] for label in labels] == ["otpauth://totp/Lucid:phone@raspberrypi-"] * 2
