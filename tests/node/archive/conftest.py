"""A workstation, its archive and their drop."""

import pytest

from tests.node.archive.steps import linked


@pytest.fixture
def drop(tmp_path):
    (tmp_path / "drop").mkdir()
    return tmp_path / "drop"


@pytest.fixture
def office(computer):
    return computer("office")


@pytest.fixture
def ann(computer, office, drop):
    return linked(computer("ann"), office, drop)
