"""`pair` and `init --pair`: the second device gets the owner's keys and its own identity, or nothing changes."""

import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from consensus.ids import Millis, NodeId
from node.cli import main
from node.exits import UnavailableError
from node.files.failures import load_failures
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.wallet.pairing import CODE_LETTERS, Cost, Offer, new_code, seal
from node.wallet.passphrases import unlock
from tests.node.named_homes import Typed

pytestmark = pytest.mark.component
BARE = "--insecure-plaintext-keys"


@pytest.fixture(autouse=True)
def cheap_codes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the cost of the key derivation. tests/system/test_pairing.py uses the real one."""
    monkeypatch.setattr("node.wallet.pairing.seal", partial(seal, cost=Cost(1, 8192)))


@pytest.fixture
def offered(typed_in: Typed, tmp_path: Path) -> dict[str, Any]:
    """A pairing offer from node "a", which has joined a network. The offer and its code are written to files."""
    network = tmp_path / "network"
    assert typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", network)[0] == 0
    assert typed_in("a", "network", "join", network)[0] == 0
    code, result, _ = typed_in("a", "pair", "offer", "--out", tmp_path / "offer", "--name", "desk")
    assert code == 0
    (tmp_path / "code").write_text(result["code"])
    return result


def paired(typed: Typed, folder: Path, home: str, offer: str = "offer", code: str = "code") -> tuple[int, Any, str]:
    return typed(home, "init", BARE, "--pair", folder / offer, "--code-file", folder / code, "--name", home)


def test_paired_device_has_owners_keys_and_own_identity(
    offered: dict[str, Any], typed_in: Typed, tmp_path: Path
) -> None:
    file = tmp_path / "offer"
    assert 3_500_000 < offered["expires"] - time.time() * 1000 <= 3_600_000
    first = unlock(Home(tmp_path / "a"), None)
    copy = file.read_text()
    assert not any(master.hex() in copy for master in first.masters)
    code, result, _ = paired(typed_in, tmp_path, "laptop")
    assert (code, result["paired_with"]) == (0, first.identity.public.hex())
    second = unlock(Home(tmp_path / "laptop"), None)
    assert second.masters == first.masters
    assert len({first.identity_seed, second.identity_seed, first.account_key, second.account_key}) == 4
    assert joined_network(Home(tmp_path / "laptop")) == joined_network(Home(tmp_path / "a")), (
        "the offer brings the network"
    )
    code, listed, _ = typed_in("laptop", "pair", "devices")
    assert code == 0
    names = [(row["name"], row["node"]) for row in listed["devices"]]
    assert names == [("desk", first.identity.public.hex()), ("laptop", second.identity.public.hex())]
    assert [row["offer"] for row in listed["devices"]] == [None, offered["offer"]]

    # An offer is single-use, so its file is deleted. Reuse of a copy is detected later.
    assert not file.exists()
    code, _, stderr = paired(typed_in, tmp_path, "third")
    assert (code, "deleted after its first use" in stderr) == (3, True)
    assert not (tmp_path / "third").exists()


def test_reuse_of_copied_offer_is_detected(offered: dict[str, Any], typed_in: Typed, tmp_path: Path) -> None:
    (tmp_path / "copy").write_text((tmp_path / "offer").read_text())
    assert paired(typed_in, tmp_path, "laptop")[0] == paired(typed_in, tmp_path, "thief", "copy")[0] == 0
    sync_index(tmp_path / "thief", tmp_path / "laptop")
    code, listed, _ = typed_in("laptop", "pair", "devices")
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
    breaks: Break, code: int, sentence: str, offered: dict[str, Any], typed_in: Typed, tmp_path: Path
) -> None:
    breaks(tmp_path)
    before = (tmp_path / "offer").read_bytes()
    result, _, stderr = paired(typed_in, tmp_path, "laptop")
    assert (result, stderr.count("\n")) == (code, 1)
    assert sentence in stderr
    assert not (tmp_path / "laptop").exists()
    assert (tmp_path / "offer").read_bytes() == before


def test_qr_code_text_pairs_and_existing_files_are_not_overwritten(
    offered: dict[str, Any], typed_in: Typed, tmp_path: Path
) -> None:
    text = (tmp_path / "offer").read_text().strip()
    words = ("init", BARE, "--pair", text.upper(), "--code-file", tmp_path / "code")
    assert typed_in("b", *words)[0] == 2, "a home is there"
    assert typed_in("c", *words, "--network", tmp_path / "network")[0] == 2, "the offer names it"
    assert not (tmp_path / "c").exists()
    assert typed_in("c", *words)[0] == 0
    assert unlock(Home(tmp_path / "c"), None).masters == unlock(Home(tmp_path / "a"), None).masters
    assert typed_in("a", "pair", "offer", "--out", tmp_path / "offer")[0] == 2, "a file is there"
    assert typed_in("b", "pair", "devices")[1]["devices"] == []
    assert main(["--home", str(tmp_path / "nowhere"), "pair", "devices"]) == 3


def accepted(typed: Typed, folder: Path, home: str, origin: str) -> tuple[int, Any, str]:
    """Make an offer in one data directory, and accept it in another."""
    (folder / "again").unlink(missing_ok=True)
    (folder / "code").write_text(typed(origin, "pair", "offer", "--out", folder / "again")[1]["code"])
    return typed(home, "pair", "accept", folder / "again", "--code-file", folder / "code")


def states(typed: Typed, home: str) -> dict[str, str]:
    return {row["name"]: row["state"] for row in typed(home, "pair", "devices")[1]["devices"]}


def test_rotation_names_the_devices_and_an_offer_reconnects_them(
    offered: dict[str, Any], typed_in: Typed, tmp_path: Path
) -> None:
    code, _, stderr = paired(typed_in, tmp_path, "laptop")
    assert (code, "only through a network" in stderr) == (0, False)
    assert typed_in("b", "keys", "rotate")[1]["reconnect"] == []
    code, result, stderr = typed_in("laptop", "keys", "rotate")
    assert (code, result["reconnect"], "no longer shared with desk" in stderr) == (0, ["desk"], True)
    assert states(typed_in, "laptop") == {"desk": "behind", "laptop": "this"}
    assert "the keys were rotated here" in load_failures(tmp_path / "laptop")["devices"]

    vaults = {home: Home(tmp_path / home).vault.read_bytes() for home in ("a", "b", "laptop")}
    for home, origin, sentence in (
        ("laptop", "a", "this device has newer keys"),
        ("b", "laptop", "never paired with"),
        ("laptop", "laptop", "accept it on the other one"),
    ):
        code, _, stderr = accepted(typed_in, tmp_path, home, origin)
        assert (code, sentence in stderr, (tmp_path / "again").exists()) == (2, True, True), stderr
    assert vaults == {home: Home(tmp_path / home).vault.read_bytes() for home in vaults}

    assert typed_in("a", "keys", "rotate")[0] == 0
    before, offering = (unlock(Home(tmp_path / home), None) for home in ("a", "laptop"))
    code, result, _ = accepted(typed_in, tmp_path, "a", "laptop")
    assert (code, result["generations"], (tmp_path / "again").exists()) == (0, 3, False)
    assert unlock(Home(tmp_path / "a"), None) == replace(before, masters=(*before.masters, offering.masters[-1]))


def test_rotation_succeeds_although_the_devices_cannot_be_listed(
    typed_in: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    unreachable = Mock(side_effect=UnavailableError("the store is unreachable"))
    monkeypatch.setattr("node.commands.storage.keys.devices_to_reconnect", unreachable)
    code, _, stderr = typed_in("a", "keys", "rotate")
    assert (code, "cannot be listed: the store is unreachable" in stderr) == (0, True)


def test_no_offer_is_made_between_a_removal_and_the_rotation(
    offered: dict[str, Any], typed_in: Typed, tmp_path: Path
) -> None:
    assert paired(typed_in, tmp_path, "laptop")[0] == 0
    code, _, stderr = typed_in("laptop", "pair", "remove", "laptop")
    assert (code != 0, "no other device is called laptop" in stderr) == (True, True)
    code, result, stderr = typed_in("laptop", "pair", "remove", "Desk")
    assert (code, result["needs_rotation"], "keys rotate" in stderr) == (0, True, True)
    code, _, stderr = typed_in("laptop", "pair", "offer", "--out", tmp_path / "next")
    assert (code, "keys rotate" in stderr, (tmp_path / "next").exists()) == (3, True, False)
    assert typed_in("laptop", "keys", "rotate")[1]["reconnect"] == []
    assert (states(typed_in, "laptop")["desk"], load_failures(tmp_path / "laptop")) == ("removed", {})
    assert typed_in("laptop", "pair", "offer", "--out", tmp_path / "next")[0] == 0


@pytest.mark.parametrize("is_removed", [False, True])
def test_offer_of_a_removed_device_says_that_it_admits_it_again(
    offered: dict[str, Any], typed_in: Typed, tmp_path: Path, is_removed: bool
) -> None:
    assert paired(typed_in, tmp_path, "laptop")[0] == 0
    assert typed_in("a", "keys", "rotate")[0] == 0
    if is_removed:
        assert typed_in("laptop", "pair", "remove", "desk")[0] == 0
    code, result, stderr = accepted(typed_in, tmp_path, "laptop", "a")
    removal = f"`lucid-node pair remove {result['paired_with'][:12]}`"
    assert (code, states(typed_in, "laptop")["desk"], removal in stderr) == (0, "connected", is_removed)


def test_deletion_without_a_daemon_names_the_other_devices(
    offered: dict[str, Any], typed_in: Typed, tmp_path: Path
) -> None:
    assert paired(typed_in, tmp_path, "laptop")[0] == 0
    (tmp_path / "input").write_bytes(b"frame" * 100)
    session = typed_in("laptop", "record", "--input", tmp_path / "input")[1]["session"]
    code, result, stderr = typed_in("laptop", "delete", session, "--yes")
    assert (code, result["unheard"], "not heard from desk" in stderr) == (0, ["desk"], True)


def test_pairing_without_a_network_says_that_it_needs_one(typed_in: Typed, tmp_path: Path) -> None:
    offer = typed_in("a", "pair", "offer", "--out", tmp_path / "offer")
    (tmp_path / "code").write_text(offer[1]["code"])
    for code, _, stderr in (offer, paired(typed_in, tmp_path, "laptop"), typed_in("a", "pair", "devices")):
        assert (code, "only through a network" in stderr) == (0, True)
