"""A correct passphrase opens the vault in any file encoding, as do the raw bytes that older vaults used."""

import os
import threading
import unicodedata
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.records import pack
from node.exits import UsageError
from node.wallet import passphrases, vault
from node.wallet.passphrases import from_file, new_passphrase, open_data, open_typed, passphrase_of
from node.wallet.vault import Secrets, WrongPassphraseError, seal_vault

PHRASE = "Grüße vom Pferd"
SAVED = {
    "plain": f"{PHRASE}\n".encode(),
    "no line's end": PHRASE.encode(),
    "Notepad, UTF-8 with a mark": b"\xef\xbb\xbf" + f"{PHRASE}\r\n".encode(),
    "Notepad, Unicode": f"{PHRASE}\r\n".encode("utf-16"),
    "UTF-16, big end first": b"\xfe\xff" + f"{PHRASE}\n".encode("utf-16-be"),
    "UTF-16 without a mark": f"{PHRASE}\n".encode("utf-16-le"),
    "trailing blanks": f"{PHRASE} \t\nand notes\n".encode(),
    "decomposed, as macOS types": unicodedata.normalize("NFD", f"{PHRASE}\n").encode(),
    "a no-break space, as from a web page": f"{PHRASE}\n".replace(" ", "\u00a0").encode(),
}


@pytest.fixture(autouse=True)
def no_passphrase_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)


@pytest.fixture
def secrets() -> Secrets:
    return Secrets.generate()


@pytest.mark.parametrize("form", SAVED)
def test_all_encodings_of_a_passphrase_are_equivalent(form: str, secrets: Secrets, tmp_path: Path) -> None:
    file = tmp_path / "passphrase"
    file.write_bytes(SAVED[form])
    assert from_file(str(file)) == PHRASE.encode()
    made = seal_vault(secrets, new_passphrase(str(file), "a vault"))
    for other in SAVED.values():
        file.write_bytes(other)
        assert open_data(made, str(file), "a vault") == secrets


@pytest.mark.parametrize("form", SAVED)
def test_vault_encrypted_with_raw_file_bytes_still_opens(form: str, secrets: Secrets, tmp_path: Path) -> None:
    """Earlier releases used the first line without normalising it."""
    file = tmp_path / "passphrase"
    file.write_bytes(SAVED[form])
    exact = SAVED[form].split(b"\n", 1)[0].rstrip(b"\r")
    old = seal_vault(secrets, exact)
    assert open_data(old, str(file), "a vault") == secrets
    assert passphrase_of(old, str(file), "a vault") == exact


@pytest.mark.parametrize("form", ["Notepad, UTF-8 with a mark", "Notepad, Unicode", "decomposed, as macOS types"])
def test_vault_encrypted_with_raw_bytes_opens_with_typed_passphrase(
    form: str, secrets: Secrets, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True, raising=False)
    monkeypatch.setattr(passphrases.getpass, "getpass", lambda _question: PHRASE)  # type: ignore[attr-defined]
    old = seal_vault(secrets, SAVED[form].split(b"\n", 1)[0].rstrip(b"\r"))
    assert open_data(old, None, "a vault") == secrets
    monkeypatch.setattr(passphrases.getpass, "getpass", lambda _question: "Grüße vom Esel")  # type: ignore[attr-defined]
    with pytest.raises(WrongPassphraseError):
        open_data(old, None, "a vault")


def test_random_bytes_are_a_valid_passphrase(secrets: Secrets, tmp_path: Path) -> None:
    file = tmp_path / "passphrase"
    for _ in range(50):
        file.write_bytes(os.urandom(32).replace(b"\n", b"x").replace(b"\r", b"x"))
        assert open_data(seal_vault(secrets, from_file(str(file))), str(file), "a vault") == secrets
        assert open_data(seal_vault(secrets, file.read_bytes()), str(file), "a vault") == secrets


def test_passphrase_from_pipe_can_be_read_twice(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    writer = threading.Thread(target=lambda: pipe.write_text(f"{PHRASE}\n"))
    writer.start()
    assert from_file(str(pipe)) == from_file(str(pipe)) == PHRASE.encode()
    writer.join()


@pytest.mark.parametrize(
    ("data", "part"),
    [
        (b"", "is empty"),
        (b"\n\nsecret", "is empty"),
        (b" \r\n", "is empty"),
        (b"x" * 70_000, "is not a valid passphrase file"),
    ],
)
def test_invalid_passphrase_file_is_rejected(data: bytes, part: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(data)
    with pytest.raises(UsageError, match=part):
        from_file(str(tmp_path / "file"))
    with pytest.raises(UsageError, match="is a directory"):
        from_file(str(tmp_path))


def test_web_ui_passphrase_opens_export_and_memory_cost_is_limited(secrets: Secrets) -> None:
    closed = seal_vault(secrets, PHRASE.encode())
    assert open_typed(closed, f" {PHRASE}\u00a0") == (PHRASE.encode(), secrets)
    assert open_typed(seal_vault(secrets, None), "whatever") == (None, secrets)
    with pytest.raises(WrongPassphraseError):
        open_typed(closed, "another one")
    with pytest.raises(UsageError, match="3072 MB of memory"):
        open_typed(pack(replace(vault._parse(closed), memory=3 << 30)), PHRASE)
