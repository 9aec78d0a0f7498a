"""The desktops over which a portal test runs: each row of the fake's table, and real GNOME."""

from collections.abc import Callable
from functools import partial

import pytest

from tests.desktops.fake import fake_gnome
from tests.desktops.real.gnome import real_gnome
from tests.desktops.versions import DEFAULT, VERSIONS, Version


def on_desktops(
    others: pytest.MarkDecorator, where: Callable[[Version], bool] = lambda _: True, *, real: bool = True
) -> pytest.MarkDecorator:
    """Give a test the parameter `start`, which starts a desktop. All but the default fake get the marker `others`.

    The caller names that marker, because a tier imports only the files that mention its own (tests/selection.py).
    """
    rows = [
        pytest.param(partial(fake_gnome, version=name), id=name, marks=others)
        for name, version in VERSIONS.items()
        if name != DEFAULT and where(version)
    ]
    rows += [pytest.param(real_gnome, id="real", marks=others)] if real else []
    return pytest.mark.parametrize("start", [pytest.param(fake_gnome, id="fake", marks=pytest.mark.component), *rows])
