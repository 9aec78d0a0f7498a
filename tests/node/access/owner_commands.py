"""An owner's data directory and commands without a listener, and the devices and grants stored there."""

import json

import pytest

from node.access.devices import load_record
from node.cli import main
from node.sharing.reconnecting.agreements import Agreements, GuestAgreement, SignedAgreement
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Role
from tests.node.access.machine import new_home


@pytest.fixture
def owner_home(tmp_path):
    return new_home(tmp_path / "home")


@pytest.fixture
def run(owner_home, capsys):
    def command(*words, code=0):
        capsys.readouterr()
        assert main(["--home", str(owner_home.path), "--json", *map(str, words)]) == code
        return json.loads(capsys.readouterr().out.splitlines()[-1])

    return command


def stored(home):
    (device,) = load_record(home).devices
    return device


def save_grant(home, guest, key=b""):
    terms = GuestAgreement(bytes(32), bytes(32), guest, bytes(32), bytes(32), Role.CLIENT, bytes(32), wall_ms() + 10**8)
    Agreements(home.agreements).save(SignedAgreement(terms, bytes(64), bytes(64), key), wall_ms())
    return terms.name.hex()
