"""The lock files, and the recorded availability of their wheels."""

import re
import tomllib

from tools.wheels import ROOT, digest, pins, recorded

RUN, DEV, ORACLE = (
    (ROOT / name).read_text()
    for name in ("requirements.lock", "requirements-dev.lock", "tests/oracle/requirements.lock")
)
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PROJECT = PYPROJECT["project"]


def names(requirements: list[str]) -> set[str]:
    return {re.split(r"[<>=~! ;\[]", requirement, maxsplit=1)[0] for requirement in requirements}


def test_lock_lists_pins_with_hashes_and_no_index() -> None:
    for lock in (RUN, DEV, ORACLE):
        assert "://" not in lock
        assert not re.search(r"^\s*-(?!-hash=sha256:)", lock, flags=re.MULTILINE)
        entries = re.split(r"^(?=[a-z0-9])", lock, flags=re.MULTILINE)[1:]
        assert len(entries) == len(pins(lock)) > 0
        assert all("--hash=sha256:" in entry for entry in entries)


def test_development_lock_only_adds_to_runtime_lock() -> None:
    assert pins(RUN).items() < pins(DEV).items()


def test_every_declared_dependency_is_locked() -> None:
    extras = PROJECT["optional-dependencies"]
    assert names(PROJECT["dependencies"]) | names(extras["build"]) <= pins(RUN).keys()
    assert names(extras["cluster"]) | names(extras["dev"]) <= pins(DEV).keys()
    assert names(PYPROJECT["dependency-groups"]["oracle"]) <= pins(ORACLE).keys()


def test_wheel_record_matches_current_pins() -> None:
    record = recorded()
    assert record["pins"] == digest(RUN), (
        "the dependencies changed since the last ./lucid audit: run it and commit what it says"
    )
    assert isinstance(record["missing"], list)
    assert set(record["missing"]) <= pins(RUN).keys()
