"""The lock files, and the recorded availability of their wheels."""

import re
import tomllib

import pytest
from packaging.requirements import Requirement

from node.updates import build
from node.updates.debian import PYTHONS
from tools.wheels import ROOT, digest, pins, recorded

RUN, DEV = ((ROOT / name).read_text() for name in ("requirements.lock", "requirements-dev.lock"))
FURTHER = ("tests/oracle/requirements", "tests/interop/libp2p", "tools/uv")
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PROJECT = PYPROJECT["project"]


def names(requirements: list[str]) -> set[str]:
    return {re.split(r"[<>=~! ;\[]", requirement, maxsplit=1)[0] for requirement in requirements}


def test_lock_lists_pins_with_hashes_and_no_index() -> None:
    for lock in (RUN, DEV, *((ROOT / f"{name}.lock").read_text() for name in FURTHER)):
        assert "://" not in lock
        assert not re.search(r"^\s*-(?!-hash=sha256:)", lock, flags=re.MULTILINE)
        entries = re.split(r"^(?=[a-z0-9])", lock, flags=re.MULTILINE)[1:]
        assert len(entries) == len(pins(lock)) > 0
        assert all("--hash=sha256:" in entry for entry in entries)


def test_development_lock_only_adds_to_runtime_lock() -> None:
    assert set(pins(RUN)) < set(pins(DEV))


def test_every_declared_dependency_is_locked() -> None:
    extras = PROJECT["optional-dependencies"]
    assert names(PROJECT["dependencies"]) | names(extras["build"]) <= dict(pins(RUN)).keys()
    assert names(extras["cluster"]) | names(extras["dev"]) - {"lucid-node"} <= dict(pins(DEV)).keys()
    for name in FURTHER:
        declared = re.findall(r"^\w.*", (ROOT / f"{name}.in").read_text(), re.MULTILINE)
        assert names(declared) <= dict(pins((ROOT / f"{name}.lock").read_text())).keys()


def test_only_libp2p_needs_a_compiler() -> None:
    libp2p = dict(pins((ROOT / "tests/interop/libp2p.lock").read_text()))
    assert "fastecdsa" in libp2p.keys() - dict(pins(DEV)).keys()


@pytest.mark.parametrize("python", PYTHONS)
def test_each_python_gets_the_pins_that_pip_would_install(python: str) -> None:
    """A Debian package with two versions of a library, or with none, would be built without an error."""
    environment = {"python_version": python, "python_full_version": f"{python}.2"}
    locked = map(Requirement, re.findall(r"^([a-z0-9].*) \\$", RUN, re.MULTILINE))
    wanted = {f"{one.name}{one.specifier}" for one in locked if not one.marker or one.marker.evaluate(environment)}
    assert build.pins(ROOT / "requirements.lock", python).keys() == wanted


def test_wheel_record_matches_current_pins() -> None:
    record = recorded()
    assert record["pins"] == digest(RUN), (
        "the dependencies changed since the last ./lucid audit: run it and commit what it says"
    )
    assert isinstance(record["missing"], list)
    assert set(record["missing"]) <= dict(pins(RUN)).keys()
