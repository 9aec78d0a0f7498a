"""The lock files, and the recorded availability of their wheels."""

import re
import tomllib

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
    assert pins(RUN).items() < pins(DEV).items()


def test_every_declared_dependency_is_locked() -> None:
    extras = PROJECT["optional-dependencies"]
    assert names(PROJECT["dependencies"]) | names(extras["build"]) <= pins(RUN).keys()
    assert names(extras["cluster"]) | names(extras["dev"]) - {"lucid-node"} <= pins(DEV).keys()
    for name in FURTHER:
        declared = re.findall(r"^\w.*", (ROOT / f"{name}.in").read_text(), re.MULTILINE)
        assert names(declared) <= pins((ROOT / f"{name}.lock").read_text()).keys()


def test_only_libp2p_needs_a_compiler_and_it_changes_no_development_package() -> None:
    libp2p = pins((ROOT / "tests/interop/libp2p.lock").read_text())
    assert libp2p | pins(DEV) == pins(DEV) | libp2p
    assert "fastecdsa" in libp2p.keys() - pins(DEV).keys()


def test_wheel_record_matches_current_pins() -> None:
    record = recorded()
    assert record["pins"] == digest(RUN), (
        "the dependencies changed since the last ./lucid audit: run it and commit what it says"
    )
    assert isinstance(record["missing"], list)
    assert set(record["missing"]) <= pins(RUN).keys()
