"""`pair` and `init --pair`: the second device gets the owner's keys and its own identity, or nothing changes."""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from consensus.ids import Millis, NodeId
from node.cli import main
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.wallet.pairing import CODE_LETTERS, Cost, Offer, new_code, seal
from node.wallet.passphrases import unlock
from tests.node.named_homes import Typed, typed

__all__ = ["typed"]
pytestmark = pytest.mark.component
BARE = "--insecure-plaintext-keys"


@pytest.fixture(autouse=True)
def cheap_codes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the cost of the key derivation. tests/system/test_pairing.py uses the real one."""
    monkeypatch.setattr("node.wallet.pairing.seal", partial(seal, cost=Cost(1, 8192)))


@pytest.fixture
def offered(typed: Typed, tmp_path: Path) -> dict[str, Any]:
    """A pairing offer from node "a", which has joined a network. The offer and its code are written to files."""
    network = tmp_path / "network"
    assert typed("a", "network", "create", "first", "--mode", "sandbox", "--out", network)[0] == 0
    assert typed("a", "network", "join", network)[0] == 0
    code, result, _ = typed("a", "pair", "offer", "--out", tmp_path / "offer", "--name", "desk")
    assert code == 0
    (tmp_path / "code").write_text(result["code"])
    return result


def paired(typed: Typed, folder: Path, home: str, offer: str = "offer", code: str = "code") -> tuple[int, Any, str]:
    return typed(home, "init", BARE, "--pair", folder / offer, "--code-file", folder / code, "--name", home)


def test_paired_device_has_owners_keys_and_own_identity(offered: dict[str, Any], typed: Typed, tmp_path: Path) -> None:
    file = tmp_path / "offer"
    assert 3_500_000 < offered["expires"] - time.time() * 1000 <= 3_600_000
    first = unlock(Home(tmp_path / "a"), None)
    copy = file.read_text()
    assert not any(master.hex() in copy for master in first.masters)
    code, result, _ = paired(typed, tmp_path, "laptop")
    assert (code, result["paired_with"]) == (0, first.identity.public.hex())
    second = unlock(Home(tmp_path / "laptop"), None)
    assert second.masters == first.masters
    assert len({first.identity_seed, second.identity_seed, first.account_key, second.account_key}) == 4
    assert joined_network(Home(tmp_path / "laptop")) == joined_network(Home(tmp_path / "a")), (
        "the offer brings the network"
    )
    code, listed, _ = typed("laptop", "pair", "devices")
    assert code == 0
    names = [(row["name"], row["node"]) for row in listed["devices"]]
    assert names == [("desk", first.identity.public.hex()), ("laptop", second.identity.public.hex())]
    assert [row["offer"] for row in listed["devices"]] == [None, offered["offer"]]

    # An offer is single-use, so its file is deleted. Reuse of a copy is detected later.
    assert not file.exists()
    code, _, stderr = paired(typed, tmp_path, "third")
    assert (code, "deleted after its first use" in stderr) == (3, True)
    assert not (tmp_path / "third").exists()


def test_reuse_of_copied_offer_is_detected(offered: dict[str, Any], typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "copy").write_text((tmp_path / "offer").read_text())
    assert paired(typed, tmp_path, "laptop")[0] == paired(typed, tmp_path, "thief", "copy")[0] == 0
    sync_index(tmp_path / "thief", tmp_path / "laptop")
    code, listed, _ = typed("laptop", "pair", "devices")
    assert (code, listed["ok"]) == (1, False)
    assert {row["name"]: row["reused"] for row in listed["devices"]} == {"desk": False, "laptop": True, "thief": True}


def sync_index(home: Path, other: Path) -> None:
    """Merge the pending index entries of `home` into `other`."""
    import trio

    from node.home.settings import Config
    from node.sessions.index.annotations import Annotations
    from node.sessions.open_home import open_for_writing

    async def carry() -> None:
        bodies: list[bytes] = []
        for one in (home, other):
            secrets = unlock(Home(one), None)
            async with open_for_writing(Home(one), Config(), secrets) as opened:
                annotations = Annotations(opened.store, opened.chunks, secrets)
                await annotations.merge(bodies)
                bodies += await annotations.pending_bodies()

    trio.run(carry)


Break = Callable[[Path], None]


def expire(folder: Path) -> None:
    now, code = Millis(time.time_ns() // 1_000_000), new_code()
    offer = Offer(NodeId(b"n" * 32), "desk", now, (b"m" * 32,), b"")
    (folder / "offer").write_text(seal(offer, code, now)[1])
    (folder / "code").write_text(code)


def change(folder: Path) -> None:
    text = (folder / "offer").read_text()
    (folder / "offer").write_text(f"{text[:-30]}{'A' if text[-30] != 'A' else 'B'}{text[-29:]}")


@pytest.mark.parametrize(
    ("breaks", "code", "sentence"),
    [
        (lambda folder: (folder / "code").write_text("0" * CODE_LETTERS), 1, "the code is wrong"),
        (lambda folder: (folder / "code").write_text("0123"), 2, "a pairing code has 16 letters"),
        (
            lambda folder: (folder / "offer").write_text("lucid-pair:AAAA"),
            2,
            "this is not a pairing offer, or it is damaged",
        ),
        (lambda folder: (folder / "offer").write_bytes(bytes(range(256))), 2, "is not a pairing offer"),
        (change, 1, "the code is wrong, or the offer was modified"),
        (expire, 1, "the offer has expired"),
    ],
)
def test_invalid_offer_or_code_changes_nothing(
    breaks: Break, code: int, sentence: str, offered: dict[str, Any], typed: Typed, tmp_path: Path
) -> None:
    breaks(tmp_path)
    before = (tmp_path / "offer").read_bytes()
    result, _, stderr = paired(typed, tmp_path, "laptop")
    assert (result, stderr.count("\n")) == (code, 1)
    assert sentence in stderr
    assert not (tmp_path / "laptop").exists()
    assert (tmp_path / "offer").read_bytes() == before


def test_qr_code_text_pairs_and_existing_files_are_not_overwritten(
    offered: dict[str, Any], typed: Typed, tmp_path: Path
) -> None:
    text = (tmp_path / "offer").read_text().strip()
    words = ("init", BARE, "--pair", text.upper(), "--code-file", tmp_path / "code")
    assert typed("b", *words)[0] == 2, "a home is there"
    assert typed("c", *words, "--network", tmp_path / "network")[0] == 2, "the offer names it"
    assert not (tmp_path / "c").exists()
    assert typed("c", *words)[0] == 0
    assert unlock(Home(tmp_path / "c"), None).masters == unlock(Home(tmp_path / "a"), None).masters
    assert typed("a", "pair", "offer", "--out", tmp_path / "offer")[0] == 2, "a file is there"
    assert typed("b", "pair", "devices")[1]["devices"] == []
    assert main(["--home", str(tmp_path / "nowhere"), "pair", "devices"]) == 3
