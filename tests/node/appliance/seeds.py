"""The options that a cloud-init seed requires, and a parser for its files."""

import json
import subprocess
from typing import Any

import pytest

from node.cli import main
from node.tor.onion import onion_of


def read(text: str) -> dict[str, Any]:
    """Parse a seed file: one entry per line, with a JSON value."""
    rows = [line.partition(": ") for line in text.splitlines() if not line.startswith("#")]
    return {name: json.loads(value) for name, _, value in rows}


@pytest.fixture(scope="module")
def required_options(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The required options besides the destination: a network file and a package."""
    folder = tmp_path_factory.mktemp("given")
    at, onion = ["--home", str(folder / "home")], f"/onion3/{onion_of(bytes(32))}:4001"
    assert main(["init", "--insecure-plaintext-keys", *at]) == 0
    made = ["network", "create", "club", "--mode", "devnet", "--bootstrap", onion, "--out", str(folder / "network")]
    assert main([*made, *at]) == 0
    about = folder / "root" / "DEBIAN"
    about.mkdir(parents=True)
    (about / "control").write_text(
        "Package: lucid-node\nVersion: 1.0+py3.12\nArchitecture: arm64\nMaintainer: A <a@localhost>\nDescription: it\n"
    )
    subprocess.run(["dpkg-deb", "-b", about.parent, folder / "d.deb"], check=True, capture_output=True)
    return {"--network": str(folder / "network"), "--package": str(folder / "d.deb")}
