"""The `again` command, and the checks that `connect --again` makes before it sends anything."""

from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Millis, Network, NodeId, SessionId
from consensus.signing import KeyPair
from consensus.time_units import DAY_MS
from node.commands.desktop import connect
from node.exits import CheckFailedError, CommandError, UsageError
from node.home.data_directory import Home
from node.sharing.guest.connect import redeem_grant
from node.sharing.reconnecting.agreements import Agreements, GuestAgreement, SignedAgreement
from node.wallet.reconnect_phrase import pair
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Role
from tests.node.command_line import Typed

pytestmark = pytest.mark.component
KEY, PHRASE = b"k" * 32, "lusab babad gutih tugad natag"


def store_agreement(home: Path, host: str, *, entry: KeyPair | None = None, role: Role = Role.CLIENT) -> None:
    """Store an agreement with the peer whose ID repeats the byte `host`. Without `entry`, this node is the host."""
    node, public = NodeId(bytes.fromhex(host) * 32), entry.public if entry else bytes(32)
    who = (node, NodeId(b"me" * 16)) if entry else (NodeId(b"me" * 16), node)
    agreement = GuestAgreement(
        Network(bytes(32)), *who, SessionId(bytes(32)), bytes(32), role, public, Millis(wall_ms() + DAY_MS)
    )
    Agreements(Home(home).agreements).save(
        SignedAgreement(agreement, bytes(64), bytes(64), KEY if entry else b""), Millis(0)
    )


def test_saving_agreement_keeps_unreadable_ones(home: Path) -> None:
    store_agreement(home, "aa")
    (file,) = Home(home).agreements.iterdir()
    file.write_bytes(b"of a later version")
    store_agreement(home, "bb")
    assert file.read_bytes() == b"of a later version"


def test_agreements_are_listed_and_revoked_by_number_or_peer_id(home: Path, typed: Typed) -> None:
    assert typed("again")[1]["agreements"] == []
    store_agreement(home, "aa")
    store_agreement(home, "bb", entry=pair(KEY, PHRASE), role=Role.OBSERVER)
    first, second = typed("again")[1]["agreements"]
    assert (first["host"], first["may_come"], first["watches"]) == ("bb" * 32, True, True)
    assert (second["guest"], second["may_come"], second["watches"]) == ("aa" * 32, False, False)
    for wrong in ("3", "0", "cc", ""):
        assert typed("again", "--end", wrong)[0] == 2
    assert typed("again", "--end", "AAAA")[1]["ended"] == second["agreement"]
    assert typed("again", "--end", " ")[0] == 2
    assert typed("again", "--end", "1")[1]["ended"] == first["agreement"]
    assert typed("again")[1]["agreements"] == []


def test_nothing_is_sent_without_correct_phrase_and_unique_host(
    home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    written = tmp_path / "phrase"
    monkeypatch.setattr(connect, "require_daemon", lambda _home: None)

    def refused(text: str, host: str = "") -> CommandError:
        def ask(*_: Any) -> dict[str, Any]:
            raise AssertionError("something was sent")

        written.write_text(text)
        with pytest.raises(CommandError) as caught:
            trio.run(
                redeem_grant,
                connect._ask_for_grant(Namespace(again=host, passphrase_file=str(written)), Home(home)),
                ask,
            )
        return caught.value

    store_agreement(home, "aa")
    assert "no grant matches this request" in str(refused(PHRASE))
    store_agreement(home, "bb", entry=pair(KEY, PHRASE))
    assert isinstance(refused("natag babad gutih tugad lusab"), CheckFailedError)
    assert isinstance(refused("correct horse battery"), UsageError)
    store_agreement(home, "cc", entry=pair(KEY, PHRASE))
    assert "2 grants match this request" in str(refused(PHRASE))
    assert isinstance(refused("natag babad gutih tugad lusab", "CC"), CheckFailedError)
