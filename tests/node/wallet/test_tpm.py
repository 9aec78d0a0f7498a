"""A TPM (swtpm here) unlocks the vault only on its own machine and only while the boot state is unchanged."""

import json
import subprocess
from pathlib import Path

import pytest

from node.cli import main
from node.exits import UnavailableError
from node.health.check_home import vault as findings
from node.home.data_directory import Home
from node.wallet import tpm
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets, seal_vault
from tests.node.wallet.software_tpm import machine

pytestmark = [pytest.mark.component, pytest.mark.extended]
PHRASE = b"a horse in the rain"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Home:
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
    home = Home(tmp_path / "home")
    home.create()
    home.vault.write_bytes(seal_vault(Secrets.generate(), PHRASE))
    (tmp_path / "phrase").write_bytes(PHRASE + b"\n")
    return home


def test_vault_unlocks_automatically_only_where_it_was_sealed(
    home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(*words: str) -> tuple[int, dict]:
        code = main(["keys", *words, "--home", str(home.path), "--json"])
        return code, json.loads(capsys.readouterr().out)

    phrase = ("--passphrase-file", str(tmp_path / "phrase"))
    with machine(tmp_path / "ours") as ours, machine(tmp_path / "thiefs") as thiefs:
        monkeypatch.setenv("TPM2TOOLS_TCTI", ours)
        assert run("seal-tpm", *phrase) == (0, {"sealed": True})
        held = unlock(home, phrase[1])
        assert unlock(home, None) == held
        assert run("rotate")[0] == 0
        assert len(unlock(home, None).masters) == 2
        assert PHRASE not in home.tpm.read_bytes()
        assert home.tpm.stat().st_mode & 0o777 == 0o600

        monkeypatch.setenv("TPM2TOOLS_TCTI", thiefs)
        with pytest.raises(UnavailableError, match="sealed by another machine's TPM"):
            unlock(home, None)

        monkeypatch.setenv("TPM2TOOLS_TCTI", ours)
        subprocess.run(["tpm2_pcrextend", f"7:sha256={'ab' * 32}"], check=True)
        code, said = run("show")
        assert code == 3
        assert [one.code for one in findings(home)] == ["vault.tpm"]
        assert "boot state has changed since the passphrase was sealed" in said["error"]
        assert "`lucid-node keys seal-tpm`" in said["error"]
        assert len(unlock(home, phrase[1]).masters) == 2
        assert run("seal-tpm", *phrase)[0] == 0
        assert run("show")[0] == 0
        assert list(findings(home)) == []

        (tmp_path / "new").write_text("another horse in the sun\n")
        assert run("change-passphrase", *phrase, "--new-passphrase-file", str(tmp_path / "new"))[0] == 0
        assert run("show")[0] == 0
        monkeypatch.setenv("TPM2TOOLS_TCTI", f"device:{tmp_path}/no-tpm")
        change_back = ("--passphrase-file", str(tmp_path / "new"), "--new-passphrase-file", phrase[1])
        code, change = run("change-passphrase", *change_back)
        assert (code, change["complete"]) == (1, False)
        assert len(unlock(home, phrase[1]).masters) == 2

        assert run("seal-tpm", "--remove") == (0, {"sealed": False})
        assert run("show")[0] == 2


def test_missing_tpm_damaged_file_and_missing_tools_are_reported(
    home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TPM2TOOLS_TCTI", f"device:{tmp_path}/tpmrm0")
    with pytest.raises(UnavailableError, match="this machine has no TPM"):
        tpm.seal(home.tpm, PHRASE)
    assert not home.tpm.exists()
    home.tpm.write_bytes(b"\xa0")
    with pytest.raises(UnavailableError, match=r"is damaged.*seal-tpm"):
        unlock(home, None)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UnavailableError, match="sudo apt-get install tpm2-tools"):
        tpm.seal(home.tpm, PHRASE)
