import errno
import os
from dataclasses import replace
from pathlib import Path

import pytest
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_encrypt

from consensus.ids import Network
from consensus.signing import KeyPair, domain
from node.exits import UnavailableError
from node.wallet.eras import ERAS_KEPT, EraKeyFiles, write
from node.wallet.vault import EraSecrets
from pipeline.sealing.seal import expand, extract

ME, OTHER = (KeyPair.from_seed(bytes((number,)) * 32) for number in (1, 2))
NETWORK = Network(b"n" * 32)


def write_legacy_era_file(folder: Path, era: int, seeds: bytes) -> None:
    """Write an era key file as release b870cf2 did."""
    label, nonce = domain("era keys", NETWORK), os.urandom(24)
    key = expand(extract(NETWORK, ME.secret[:32]), label, 32)
    (folder / str(era)).write_bytes(nonce + crypto_aead_xchacha20poly1305_ietf_encrypt(seeds, label, nonce, key))


def test_era_keys_are_created_once_and_reloaded(tmp_path: Path) -> None:
    made = EraKeyFiles(tmp_path / "eras", ME, NETWORK).new_keys(3)
    again = EraKeyFiles(tmp_path / "eras", ME, NETWORK, era=3)
    assert again.keys_of(made.signing.public) == made == again.new_keys(3)
    assert again.keys_of(ME.public) is not None  # the key of the first era
    assert again.keys_of(OTHER.public) is None
    assert (tmp_path / "eras" / "seed").stat().st_mode & 0o777 == 0o600
    assert again.secrets.seed not in (tmp_path / "eras" / "seed").read_bytes()
    elsewhere = EraKeyFiles(tmp_path / "eras", ME, Network(b"m" * 32))
    assert elsewhere.new_keys(3) != made, "another network, other keys"


def test_export_restores_keys_of_its_era_and_later_but_not_earlier(tmp_path: Path) -> None:
    mine = EraKeyFiles(tmp_path / "mine", ME, NETWORK)
    past = mine.new_keys(2)
    mine.new_keys(9)
    mine.retire({mine.new_keys(8).signing.public})
    exported = mine.secrets
    later = mine.new_keys(700)
    write(tmp_path / "restored", ME, exported)
    restored = EraKeyFiles(tmp_path / "restored", ME, NETWORK, era=700)
    assert restored.has_signed
    assert restored.keys_of(later.signing.public) == later
    assert restored.keys_of(mine.new_keys(8).signing.public) == mine.new_keys(8)
    assert restored.keys_of(past.signing.public) is None
    assert mine.is_restorable_from(exported)
    assert not mine.is_restorable_from(None)
    assert not mine.is_restorable_from(replace(exported, seed=bytes(32)))


def test_retired_keys_are_erased_and_registered_keys_are_kept(tmp_path: Path) -> None:
    files = EraKeyFiles(tmp_path, ME, NETWORK)
    keys = {era: files.new_keys(era) for era in range(1, 11)}
    before = (tmp_path / "seed").stat().st_ino
    files.retire({keys[4].signing.public, ME.public, OTHER.public})
    assert files.secrets.era == 4
    assert (tmp_path / "seed").stat().st_ino != before
    assert [era for era in keys if files.keys_of(keys[era].signing.public)] == [*range(4, 11)]
    files.retire({ME.public})
    assert files.secrets.era == 4, "a chain that names none of them is not the one on which they signed"
    files.retire({keys[10].signing.public})
    assert files.secrets.era == 10 - ERAS_KEPT + 1
    reopened = EraKeyFiles(tmp_path, ME, NETWORK, era=9)
    assert [era for era in keys if reopened.keys_of(keys[era].signing.public)] == [8, 9, 10]


def test_registered_key_is_kept_even_if_unused_since_start(tmp_path: Path) -> None:
    old, new = (EraKeyFiles(tmp_path, ME, NETWORK).new_keys(era).signing.public for era in (4, 9))
    files = EraKeyFiles(tmp_path, ME, NETWORK, era=9)
    assert files.keys_of(new)
    files.retire({old, new})
    assert EraKeyFiles(tmp_path, ME, NETWORK, era=9).keys_of(old)


def test_random_keys_of_earlier_release_work_and_export_until_retired(tmp_path: Path) -> None:
    home, seeds = tmp_path / "home", {era: os.urandom(64) for era in (4, 5)}
    home.mkdir()
    for era, both in seeds.items():
        write_legacy_era_file(home, era, both)
    files = EraKeyFiles(home, ME, NETWORK, era=4)
    assert files.is_new
    assert files.has_signed
    old = files.new_keys(5)
    assert (old.signing, old.vrf_secret) == (KeyPair.from_seed(seeds[5][:32]), seeds[5][32:])
    write(tmp_path / "restored", ME, files.secrets)
    assert EraKeyFiles(tmp_path / "restored", ME, NETWORK, era=4).keys_of(old.signing.public) == old
    new = files.new_keys(9)
    files.retire({old.signing.public})
    assert sorted(file.name for file in home.iterdir()) == ["5", "seed"]
    files.retire({new.signing.public})
    assert sorted(file.name for file in home.iterdir()) == ["seed"]
    assert EraKeyFiles(home, ME, NETWORK, era=9).keys_of(old.signing.public) is None


def test_foreign_or_damaged_key_file_is_reported(tmp_path: Path) -> None:
    EraKeyFiles(tmp_path, ME, NETWORK)
    with pytest.raises(UnavailableError, match="is damaged, so this node cannot use its voting keys"):
        EraKeyFiles(tmp_path, OTHER, NETWORK)
    (tmp_path / "1").write_bytes(b"short")
    with pytest.raises(UnavailableError, match="1 is damaged"):
        EraKeyFiles(tmp_path, ME, NETWORK)
    (tmp_path / "1").unlink()
    (tmp_path / "1").mkdir()
    with pytest.raises(UnavailableError, match="1 cannot be read"):
        EraKeyFiles(tmp_path, ME, NETWORK)


def test_unwritable_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "eras").write_text("a file in the way")
    with pytest.raises(UnavailableError, match="cannot be written"):
        EraKeyFiles(tmp_path / "eras", ME, NETWORK)


def test_keys_are_kept_in_memory_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr("pipeline.durable.replace", full)
        files = EraKeyFiles(tmp_path, ME, NETWORK)
        made = files.new_keys(4)
        assert files.new_keys(4) == made == files.keys_of(made.signing.public)
        assert not list(tmp_path.iterdir())
    assert files.new_keys(4) == made
    assert EraKeyFiles(tmp_path, ME, NETWORK).new_keys(4) == made


def test_key_derivation_is_stable(tmp_path: Path) -> None:
    """An era's keys and the next seed must always derive from its seed in the same way, or exports cannot restore
    them.
    """
    write(tmp_path, ME, EraSecrets(7, b"s" * 32, (), has_signed=True))
    files = EraKeyFiles(tmp_path, ME, NETWORK)
    assert [files.new_keys(era).signing.public.hex() for era in (7, 8)] == [
        "530491e03040afc6f7fbdb5b6d0bbc9bfa8e55ecae5efbb3cc660ac00279a9e9",
        "bf3105584db76a8da72607faf90960b5572b85d6cb5d7d2f296bf0029439b8b8",
    ]
    assert files.new_keys(8).vrf_secret.hex() == "f2873cfa5cb697ead8f97878c5281dc7fc2e041e079ba89485c6dc6415c8e08f"
