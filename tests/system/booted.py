"""The machine within this one (node/testbed/booted), for tests: where there can be none, they are skipped."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from node.testbed import systemd_container as machines
from node.testbed.systemd_container import ROOT, USER, Booted, ContainerUnavailableError

__all__ = ["ROOT", "USER", "Booted", "booted"]


@contextmanager
def booted(folder: Path) -> Iterator[Booted]:
    """A booted machine while the block runs."""
    try:
        with machines.booted(folder) as one:
            yield one
    except ContainerUnavailableError as error:
        pytest.skip(str(error))
