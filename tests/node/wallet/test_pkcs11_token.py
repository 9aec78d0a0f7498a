"""Keys in a PKCS#11 token (SoftHSM2): generated and used in the token, and never extractable."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pkcs11
import pytest
from pkcs11 import Attribute

from node.cli import main
from node.ethereum.secp256k1 import signer_of_digest
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.tron.addresses import format_address
from node.tron.transactions import message_digest
from node.wallet import pkcs11_token
from node.wallet.signers import DeviceSigner, signer
from node.wallet.vault import Secrets, seal_vault
from tests.node.wallet.signer_contract import check

pytestmark = [pytest.mark.component, pytest.mark.extended]
SOFTHSM = Path("/usr/lib/softhsm/libsofthsm2.so")
PIN = "271828"


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """SoftHSM with two tokens. The library reads its settings only once per process."""
    assert shutil.which("softhsm2-util"), "softhsm2 is not installed: run `./lucid setup test`"
    folder = tmp_path_factory.mktemp("softhsm")
    (folder / "tokens").mkdir()
    (folder / "conf").write_text(f"directories.tokendir = {folder}/tokens\nlog.level = ERROR\n")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SOFTHSM2_CONF", str(folder / "conf"))
        for name in ("club safe", "empty"):
            made = ["softhsm2-util", "--init-token", "--free", "--label", name, "--so-pin", "314159", "--pin", PIN]
            subprocess.run(made, check=True, capture_output=True)
        yield
        pkcs11.unload(str(SOFTHSM))


@pytest.fixture
def home(library: None, tmp_path: Path) -> Home:
    home = Home(tmp_path / "home")
    home.create()
    (tmp_path / "pin").write_text(f"\ufeff{PIN} \r\n")
    home.settings.write_text(f'[wallet]\npkcs11 = "{SOFTHSM}"\npin_file = "{tmp_path}/pin"\n')
    return home


def test_key_is_generated_and_signs_in_the_token(home: Home) -> None:
    with pkcs11_token.token(home.config(), "club safe", writes=True) as session:
        made = pkcs11_token.generate_key(session, "payouts")
        private = made._private
        assert private[Attribute.SENSITIVE]
        assert not private[Attribute.EXTRACTABLE]
        with pytest.raises(pkcs11.AttributeSensitive):
            private[Attribute.VALUE]
        with pytest.raises(UsageError, match="has a key 'payouts' already"):
            pkcs11_token.generate_key(session, "payouts")
    for spec in ("pkcs11:club safe/payouts", "pkcs11:club safe"):
        with signer(home, spec) as one:
            assert one.address == DeviceSigner(made.public, bytes).address
            for raw in range(24):  # half of the signatures come with a high s
                check(one, b"%d" % raw)
            assert signer_of_digest(message_digest(b"kyc"), one.sign_message(b"kyc")) == one.address


def test_unknown_token_or_key_error_lists_the_available_ones(home: Home) -> None:
    with pkcs11_token.token(home.config(), "club safe", writes=True) as session:
        names = {one.label for one in pkcs11_token.keys(session)}
        for name in {"payouts", "spare"} - names:
            pkcs11_token.generate_key(session, name)
    for spec, said in {
        "pkcs11:club safe": "payouts, spare",
        "pkcs11:club safe/pay": "payouts, spare",
        "pkcs11:empty": "`lucid-node wallet keys new --in pkcs11:TOKEN` creates one",
        "pkcs11:club": "club safe, empty",
        "pkcs11:": "pkcs11:TOKEN/KEY",
    }.items():
        with pytest.raises(UsageError, match=said), signer(home, spec):
            pass


def test_a_wrong_pin_is_tried_once(home: Home, tmp_path: Path) -> None:
    (tmp_path / "pin").write_text("000000\n")
    with (
        pytest.raises(UnavailableError, match="locks after a few wrong attempts: check the PIN file"),
        signer(home, "pkcs11:club safe"),
    ):
        pass
    (tmp_path / "pin").write_text("\n")
    with pytest.raises(UsageError, match="its first line is the PIN"), signer(home, "pkcs11:club safe"):
        pass


def test_missing_or_invalid_library_is_reported(home: Home, tmp_path: Path) -> None:
    for library, said in {"": "no PKCS#11 library is configured", "/nowhere.so": "/nowhere.so does not exist"}.items():
        home.settings.write_text(f'[wallet]\npkcs11 = "{library}"\n')
        with pytest.raises(UsageError, match=said), signer(home, "pkcs11:club safe"):
            pass
    home.settings.write_text(f'[wallet]\npkcs11 = "{tmp_path}/pin"\n')
    with pytest.raises(UsageError, match="is not a PKCS#11 library"), signer(home, "pkcs11:club safe"):
        pass


def test_command_creates_a_key_and_lists_every_signer(home: Home, capsys: pytest.CaptureFixture[str]) -> None:
    def run(*words: str) -> dict:
        assert main(["wallet", "keys", *words, "--home", str(home.path), "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    secrets = Secrets.generate()
    home.vault.write_bytes(seal_vault(secrets, None))
    made = run("new", "--in", " PKCS11: empty")
    assert made["signer"] == "pkcs11:empty/lucid"
    listed = run()
    assert listed["signers"][0] == {
        "signer": "vault",
        "account": secrets.address.hex(),
        "tron": format_address(secrets.address),
    }
    assert made in listed["signers"], listed
    assert [one["signer"] for one in listed["absent"]] == ["ledger"]
    with signer(home, made["signer"]) as one:
        assert one.address.hex() == made["account"]
