"""Every signer signs the SHA-256 of the raw data so that TRON can recover its account from the signature."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Address
from node.ethereum.secp256k1 import address_of
from node.exits import UsageError
from node.home.data_directory import Home
from node.tron.addresses import format_address
from node.wallet.signers import VaultSigner, signer
from node.wallet.vault import Secrets, seal_vault
from tests.node.wallet.signer_contract import check


@pytest.mark.parametrize("raw", [b"", b"raw", bytes(range(256)) * 40])
def test_vault_signatures_recover_to_its_account(raw: bytes) -> None:
    check(VaultSigner(b"\7" * 32), raw)


def test_vault_signs_for_current_account_and_former_ones_by_address(tmp_path: Path) -> None:
    home, secrets = Home(tmp_path / "home"), replace(Secrets.generate(), former=(b"\5" * 32,))
    home.create()
    home.vault.write_bytes(seal_vault(secrets, None))
    with signer(home, "vault") as one:
        assert one.address == secrets.address
        check(one, b"a transfer")
        assert secrets.account_key.hex() not in repr(one)
    former = address_of(b"\5" * 32)
    for name in (format_address(former), f" 0x{former.hex()}"):
        with signer(home, f"Vault:{name}") as one:
            assert one.address == former
            check(one, b"what is left there")
    with (
        pytest.raises(UsageError, match=format_address(former)),
        signer(home, f"vault:{format_address(Address(bytes(20)))}"),
    ):
        pass


def test_unknown_signer_name_error_lists_valid_names(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="use `vault` for this node's account"), signer(Home(tmp_path), "valut"):
        pass
