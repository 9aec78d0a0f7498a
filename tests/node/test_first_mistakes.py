"""The messages for mistakes that new users make name the cause and the fix."""

import gzip

import pytest

from node.cli import main
from tests.node.test_cli import home, passphrase, recorded, typed

__all__ = ["home", "passphrase", "recorded", "typed"]
pytestmark = pytest.mark.component


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("recrod", "unknown command 'recrod': did you mean `record`? (see `lucid-node --help`)"),
        ("keys exprot", "unknown command 'exprot': did you mean `export`? (see `lucid-node keys --help`)"),
        ("xyzzy", "unknown command 'xyzzy' (see `lucid-node --help`)"),
        ("record --durtion 5s", "--durtion 5s: did you mean `--duration`? (see `lucid-node record --help`)"),
        ("verify last --require finl", "is not one of signer, chunks, witnessed, final: did you mean `final`?"),
        ("status now", "unrecognized arguments: now (see `lucid-node status --help`)"),
    ],
)
def test_typo_gets_a_suggestion(words, message, capsys):
    with pytest.raises(SystemExit) as exited:
        main(words.split())
    assert exited.value.code == 2
    assert message in capsys.readouterr().err


def test_verify_distinguishes_unchecked_wrong_and_trusted_signer(recorded, typed, home, capsys):
    identity = typed("keys", "show")[1]["identity"]
    for options, verdict in [
        ([], "Intact. The signer was not checked"),
        (["--signer", "ab" * 32], "Intact, but NOT signed by the key that you gave"),
        (["--signer", identity], "Intact, and signed by the key that you trust"),
    ]:
        main(["--home", str(home), "verify", recorded, *options])
        assert capsys.readouterr().out.startswith(verdict)


def test_verify_recognises_a_file_that_is_not_a_bundle(recorded, typed, home, tmp_path, capsys):
    bundle = tmp_path / "proof.tar"
    assert typed("export", recorded, "--out", bundle)[0] == 0
    (tmp_path / "notes.txt").write_text("hello\n")
    (tmp_path / "proof.tar.gz").write_bytes(gzip.compress(bundle.read_bytes()))
    bundle.write_bytes(bundle.read_bytes()[:-2000])
    for name, is_bundle in [("notes.txt", False), ("proof.tar.gz", False), ("proof.tar", True)]:
        assert main(["--home", str(home), "verify", str(tmp_path / name)]) == 1
        printed = capsys.readouterr().out
        assert printed.startswith("NOT VALID")
        assert ("is not a proof bundle" not in printed) == is_bundle


def test_doctor_reports_a_backup_as_ok_only_if_there_is_one(recorded, typed, home, tmp_path, capsys):
    main(["--home", str(home), "doctor"])
    assert "  none  backup: none is configured" in capsys.readouterr().out
    (tmp_path / "disk").mkdir()
    assert typed("backup", "--to", tmp_path / "disk", "--chunks")[0] == 0
    main(["--home", str(home), "doctor"])
    assert "  ok    backup\n" in capsys.readouterr().out
