"""The version bounds in pyproject.toml: the lowest versions work, and private interfaces have an upper bound."""

import os
import re
import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement

from tests.__main__ import environment
from tests.ordinary_user import DISTRIBUTION_PYTHON
from tools.environment import install_locked
from tools.wheels import ROOT, pins

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
REQUIREMENTS = {requirement.name: requirement for requirement in map(Requirement, PROJECT["dependencies"])}
LOCKED = dict(pins((ROOT / "requirements-dev.lock").read_text()))
SECTION = (ROOT / "docs/internals/architecture.md").read_text().split("### Private interfaces\n")[1].split("\n#")[0]
PRIVATE_INTERFACES = [
    (library, re.findall(r"`(tests/.+?)`", row)) for library, row in re.findall(r"^\| `(.+?)` (.+)", SECTION, re.M)
]
EDIT_INDEX = """
import pathlib, sys
from node.store.index import read
bodies = []
for label in ("old", "new"):
    bodies.append(read([bytes(32)], bodies).label(bytes(32), label))
pathlib.Path(sys.argv[1]).write_text(" ".join(body.hex() for body in bodies))
"""
READ_INDEX = """
import pathlib, sys
from node.store.index import read
index = read([bytes(32)], map(bytes.fromhex, pathlib.Path(sys.argv[1]).read_text().split()))
assert index.entry(bytes(32)).label == "new"
"""
LIBRARY_TESTS = (
    "tests/node/chain/test_receipts.py",
    "tests/node/chain/test_transactions.py",
    "tests/node/store/test_index.py",
    "tests/node/store/test_lmdb.py",
    "tests/node/store/test_contract.py::test_store_is_a_sorted_table_with_atomic_commits",
    "tests/node/test_cli.py::test_recording_is_listed_verified_exported_and_played",
    "tests/node/test_qr.py",
    "tests/node/tor/test_http.py",
    "tests/node/tron/test_transactions.py",
    "tests/node/updates/test_tuf_client.py",
    "tests/node/wallet/test_pkcs11_token.py",
    "tests/node/web/test_app.py",
    "tests/node/web/test_process.py",
    "tests/pipeline/test_seal.py",
    "tests/released/test_stored.py::test_released_timestamps_tiles_search_index_names_and_log_open[c0da4dcd]",
    "tests/system/test_timestamps.py::test_tokens_are_exported_backed_up_and_deleted_with_their_session",
)
"""What runs with the lowest versions, besides the tests of private interfaces."""
IMPORT_EVERYTHING = """
import importlib, pkgutil
for package in ("consensus", "pipeline", "node"):
    for module in pkgutil.walk_packages([package], f"{package}."):
        if module.name != "pipeline.proofs.lucid_check":
            importlib.import_module(module.name)
"""
"""The independent checker is a script that auditors run with libraries of its own."""


def lowest(requirement):
    (version,) = (bound.version for bound in requirement.specifier if bound.operator in {">=", "=="})
    return f"{requirement.name}=={version}" + (f"; {requirement.marker}" if requirement.marker else "")


def test_every_dependency_has_a_lower_bound_and_allows_its_locked_version():
    for name, requirement in REQUIREMENTS.items():
        assert lowest(requirement)
        assert LOCKED[name] in requirement.specifier


def test_every_private_interface_has_an_upper_bound_and_a_test():
    requirements = REQUIREMENTS | {"python": Requirement(f"python{PROJECT['requires-python']}")}
    assert PRIVATE_INTERFACES
    for library, tests in PRIVATE_INTERFACES:
        assert {bound.operator for bound in requirements[library].specifier} & {"<", "=="}, library
        assert tests, library


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_lowest_versions_work(tmp_path):
    def run(*command):
        subprocess.run(command, cwd=ROOT, env=environment(), stdin=subprocess.DEVNULL, check=True)

    python, tools = tmp_path / "bin/python", tmp_path / "tools"
    for folder in (tmp_path, tools):  # the lowest versions have no wheels for the newest Python
        run(os.path.realpath(DISTRIBUTION_PYTHON), "-m", "venv", folder)
    install_locked(tools / "bin/python", "requirements-dev.lock")
    packages = map(lowest, REQUIREMENTS.values())
    run(python, "-m", "pip", "install", "-q", "--no-compile", "--disable-pip-version-check", "-e", ROOT, *packages)
    run(python, "-c", IMPORT_EVERYTHING)
    for writer, reader in ((python, sys.executable), (sys.executable, python)):
        run(writer, "-c", EDIT_INDEX, tmp_path / "index")
        run(reader, "-c", READ_INDEX, tmp_path / "index")
    (site_packages,) = tmp_path.glob("lib/*/site-packages")
    (test_tools,) = tools.glob("lib/*/site-packages")
    (site_packages / "test_tools.pth").write_text(str(test_tools))  # searched after the lowest versions
    tests = sorted({*LIBRARY_TESTS, *(test for _, tests in PRIVATE_INTERFACES for test in tests)})
    # An old library may use what a newer one has deprecated.
    run(python, "-m", "pytest", "-q", "-rfEs", "-m", "not long", "-W", "ignore::DeprecationWarning", *tests)
