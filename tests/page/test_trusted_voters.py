"""A bundle that starts at recent voters verifies only with a list or fingerprint, in the command and the page alike."""

import json
from pathlib import Path

import pytest

from consensus.ids import Digest
from node.cli import main
from node.sessions.onchain.voter_list import format_voter_list
from tests.page.short_bundles import SHORT, VOTERS, WHOLE
from tests.page.verifiers import call_page
from tests.vectors.stored import FOLDER

pytestmark = pytest.mark.component

NETWORK = FOLDER / "anchored_v1" / "network"
OTHERS = Digest(bytes(32))


def verify(folder: Path, bundle: bytes, *options: str) -> int:
    (folder / "proof.tar").write_bytes(bundle)
    return main(["--home", str(folder), "verify", str(folder / "proof.tar"), "--network", str(NETWORK), *options])


@pytest.mark.parametrize(
    ("bundle", "trusted", "why"),
    [
        (SHORT, None, "--voters-out FILE` once, and add --trusted-voters FILE"),
        (SHORT, OTHERS, "none of the voter sets that you trust"),
        (WHOLE, OTHERS, "none of the voter sets that you trust"),
        (SHORT, VOTERS, ""),
        (WHOLE, VOTERS, ""),
    ],
    ids=["no list", "other list", "whole proof and other list", "list", "whole proof and list"],
)
def test_command_and_page_require_trusted_voters(
    bundle: bytes, trusted: Digest | None, why: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    options, files = ["--json"], [bundle, NETWORK.read_bytes(), b""]
    if trusted is not None:
        files.append(format_voter_list([(3, trusted)], ["a comment"]).replace("\n", "\r\n").encode())
        (tmp_path / "voters").write_bytes(files[-1])
        options += ["--trusted-voters", str(tmp_path / "voters")]
    code = verify(tmp_path, bundle, *options)
    printed = json.loads(capsys.readouterr().out)
    assert (code, printed["ok"], printed["anchored"]) == ((1, False, "unchecked") if why else (0, True, "final"))
    assert why in printed["anchored_why"]
    assert bool(printed["trust_point"]) == (not why)
    (shown,) = call_page("verify", [files])
    assert shown == {name: printed[name] for name in shown}


def test_fingerprint_can_be_pinned_and_failures_name_the_fix(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert verify(tmp_path, SHORT, "--trusted-voters", VOTERS.hex(), "--require", "final") == 0
    assert "trust    the voters of the checkpoint of epoch" in capsys.readouterr().out
    assert verify(tmp_path, SHORT) == 1
    assert "The anchors are NOT VERIFIED: its proof starts at recent voters" in capsys.readouterr().out
    assert verify(tmp_path, SHORT, "--trusted-voters", str(NETWORK)) == 2
    assert "is not a list of voter sets" in capsys.readouterr().err
    with (tmp_path / "large").open("wb") as large:
        large.truncate((32 << 20) + 1)
    assert verify(tmp_path, SHORT, "--trusted-voters", str(tmp_path / "large")) == 2
    assert "larger than" in capsys.readouterr().err
