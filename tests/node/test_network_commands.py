"""The `network` commands, from creation to the second member: a new node needs only the network file."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import NO_NETWORK, NodeId
from node.cli import main
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.home.settings import SETTINGS
from node.net.contacts import MemberContact, write_contacts
from node.net.multiaddrs import format_multiaddr
from node.network_spec.credit_limit import CREDIT_LIMIT, describe_uncredited
from node.network_spec.membership import joined_network
from node.network_spec.network_file import PayingTerms, seal_terms, write_file
from node.tor.onion import onion_of
from node.tor.transport import multiaddr
from node.transport.setup import onion_keys
from node.tron.addresses import format_address
from node.wallet.eras import EraKeyFiles
from node.wallet.vault import open_vault
from node.web.settings.groups import HINTS
from tests.node.named_homes import Typed
from tests.node.network_spec.networks import PAYOUTS

pytestmark = pytest.mark.component


def test_network_bootstraps_at_creators_onion_and_is_joined_by_file(typed_in: Typed, tmp_path: Path) -> None:
    file = tmp_path / "first.network"
    code, made, _ = typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", file)
    assert code == 0
    onion = format_multiaddr(multiaddr(onion_of(onion_keys(Home(tmp_path / "a")).current)))
    assert made["bootstrap"] == [{"node": made["author"], "addresses": [onion]}]
    code, _, _ = typed_in("c", "init", "--insecure-plaintext-keys", "--network", file, "--quota-gb", "1")
    assert code == 0
    terms = joined_network(Home(tmp_path / "c"))
    assert terms is not None
    assert terms.network.hex() == made["network"]
    assert (Home(tmp_path / "c").config().replicas_gb, Home(tmp_path / "c").config().quota_gb) == (1, 1)
    assert typed_in("b", "network", "join", file)[0] == 0
    assert joined_network(Home(tmp_path / "b")) == terms


def test_update_accepts_only_newer_file_of_same_network(typed_in: Typed, tmp_path: Path) -> None:
    first, moved, other = (tmp_path / name for name in ("first", "moved", "other"))
    where = "/ip4/127.0.0.1/tcp/7001", "/ip4/127.0.0.1/tcp/7002"
    local = ("--mode", "devnet", "--transport", "loopback")
    assert typed_in("a", "network", "create", "first", *local, "--bootstrap", where[0], "--out", first)[0] == 0
    assert typed_in("a", "network", "revise", first, "--bootstrap", where[1], "--out", moved)[0] == 0
    assert typed_in("b", "network", "update", first)[0] == 2, "it has joined none"
    assert typed_in("b", "network", "create", "first", *local, "--bootstrap", where[0], "--out", other)[0] == 0
    assert typed_in("b", "network", "update", first)[0] == 2, "it has not joined that one"
    assert typed_in("b", "network", "join", first)[0] == 0
    assert typed_in("b", "network", "update", moved)[0] == 0
    held = joined_network(Home(tmp_path / "b"))
    assert held is not None
    assert held.bootstrap[0].addresses == where[1:]
    for wrong, why in ((first, "not newer"), (other, "another network")):
        code, _, error = typed_in("b", "network", "update", wrong)
        assert (code, why in error) == (2, True), error
        assert joined_network(Home(tmp_path / "b")) == held
    code, _, error = typed_in("b", "network", "join", other)
    assert code == 2, error
    assert joined_network(Home(tmp_path / "b")) == held


def test_update_cannot_change_existing_payout_accounts(typed_in: Typed, tmp_path: Path) -> None:
    first, paying, poor, later = (tmp_path / name for name in ("first", "paying", "poor", "later"))
    assert typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", first)[0] == 0
    assert typed_in("b", "network", "join", first)[0] == 0
    terms, author = (
        joined_network(Home(tmp_path / "b")),
        open_vault(Home(tmp_path / "a").vault.read_bytes(), None).identity,
    )
    assert terms is not None
    named = PayingTerms(terms.genesis, 2, terms.issued, terms.bootstrap, PAYOUTS, storage=terms.storage)
    paying.write_text(write_file(seal_terms(named, author), []))
    assert typed_in("b", "network", "update", paying)[0] == 0
    shown = [typed_in("b", "network", "show", file)[1]["treasury"] for file in (first, paying)]
    assert shown == [None, format_address(PAYOUTS.treasury)]
    assert typed_in("a", "network", "join", first)[0] == 0
    assert typed_in("a", "network", "revise", paying, "--out", later)[0] == 0
    assert joined_network(Home(tmp_path / "a")) == terms, "only `network update` installs payout accounts"
    poor.write_text(write_file(seal_terms(replace(terms, sequence=4), author), []))
    code, _, error = typed_in("b", "network", "update", poor)
    assert (code, "changes the network's payout accounts" in error) == (2, True), error
    assert typed_in("b", "network", "update", later)[0] == 0


def test_revise_keeps_bootstrap_addresses_by_default(typed_in: Typed, tmp_path: Path) -> None:
    first, later = tmp_path / "first", tmp_path / "later"
    made = typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", first)[1]
    code, revised, error = typed_in("a", "network", "revise", first, "--out", later)
    assert code == 0, error
    assert revised["sequence"] == made["sequence"] + 1
    assert revised["bootstrap"] == made["bootstrap"] != []


@pytest.mark.parametrize("change", ["upgrade --copies 4 --yes", "upgrade --copies 6 --yes", "revise first"])
def test_authors_next_change_builds_on_its_revision(change, typed_in, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    old, new = "/ip4/127.0.0.1/tcp/7001", "/ip4/127.0.0.1/tcp/7002"
    for node, command in (
        ("a", f"create club --mode devnet --transport loopback --bootstrap {old} --out first"),
        ("a", "join first"),
        ("b", "join first"),
        ("a", f"revise first --bootstrap {new} --out second"),
        ("b", "update second"),
        ("a", f"{change} --out third"),
        ("b", "update third"),
        ("a", "update third"),
    ):
        code, _, error = typed_in(node, "network", *command.split())
        assert code == 0, (command, error)
    held = joined_network(Home(tmp_path / "b"))
    assert (held.sequence, held.bootstrap[0].addresses) == (3, (new,))
    assert joined_network(Home(tmp_path / "a")) == held


def test_revise_by_another_node_names_the_author_and_the_alternative(typed_in: Typed, tmp_path: Path) -> None:
    first, later = tmp_path / "first", tmp_path / "later"
    made = typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", first)[1]
    code, _, error = typed_in("b", "network", "revise", first, "--out", later)
    assert (code, later.exists()) == (2, False)
    assert f"only the node that created first, {made['author'][:12]}" in error
    assert "network invite" in error


@pytest.mark.parametrize(
    ("settings", "words", "offered"),
    [
        (None, ("--replicas-gb", "3"), 3),
        ("[store]\nreplicas_gb = 7\n", (), 7),
        ("[store]\nreplicas_gb = 0\n", (), 0),
        ("[store]\nreplicas_gb=0 # none\n", ("--replicas-gb", "3"), 3),
        ("[record]\nfps = 5\n", ("--replicas-gb", "3"), 3),
        ("[record]\nfps = 5\n[store] # mine\nquota_gb = 2", ("--replicas-gb", "3"), 3),
    ],
)
def test_join_sets_replica_capacity_and_no_other_setting(
    settings: str | None, words: tuple[str, ...], offered: int, typed_in: Typed, tmp_path: Path
) -> None:
    file, home = tmp_path / "first", Home(tmp_path / "b")
    assert typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", file)[0] == 0
    if settings is not None:
        (home.path / "config.toml").write_text(settings)
    before = home.config()
    code, joined_it, error = typed_in("b", "network", "join", file, *words)
    assert code == 0, error
    assert joined_it["replicas_gb"] == home.config().replicas_gb == offered
    assert replace(home.config(), replicas_gb=0) == replace(before, replicas_gb=0), "nothing else has changed"


def test_join_prompts_for_capacity_on_terminal_or_uses_default(
    typed_in: Typed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "first"
    assert typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", file)[0] == 0
    assert typed_in("a", "network", "join", file)[1]["replicas_gb"] >= 1
    questions: list[str] = []

    def answer(question: str) -> str:
        questions.append(question)
        return "4"

    monkeypatch.setattr("builtins.input", answer)
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    assert main(["--home", str(tmp_path / "b"), "network", "join", str(file)]) == 0
    assert Home(tmp_path / "b").config().replicas_gb == 4
    assert Home(tmp_path / "b").config().quota_gb == 0, "its own recordings are bounded by nothing, as before"
    assert len(questions) == 1


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("--mode", "devnet", "--transport", "loopback"), "fixed port"),
        (
            ("--mode", "sandbox", "--transport", "loopback", "--bootstrap", "/ip4/127.0.0.1/tcp/1"),
            "invalid network specification",
        ),
        (("--mode", "sandbox", "--bootstrap", "/dns4/example.org/tcp/1"), "invalid network specification"),
        (("--mode", "sandbox", "--bootstrap", "abc@/onion3/x:1"), "64 hex digits"),
        (("--mode", "sandbox", "--set", "weather=7"), "not a network parameter"),
    ],
)
def test_invalid_network_is_not_created(words: tuple[str, ...], why: str, typed_in: Typed, tmp_path: Path) -> None:
    code, result, error = typed_in("a", "network", "create", "first", *words, "--out", tmp_path / "file")
    assert code == 2
    assert why in error + str(result)
    assert not (tmp_path / "file").exists()


def test_modified_file_is_rejected_and_create_never_overwrites(typed_in: Typed, tmp_path: Path) -> None:
    file = tmp_path / "file"
    made = typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", file)[1]
    code, _, error = typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", file)
    assert (code, "already exists" in error) == (2, True)
    body = [line for line in file.read_text().splitlines() if line and not line.startswith("#")]
    spot = body[0][len(body[0]) // 2]
    file.write_text(file.read_text().replace(body[0], body[0].replace(spot, "A" if spot != "A" else "B")))
    for command in ("show", "join"):
        code, _, error = typed_in("b", "network", command, file)
        assert code != 0, error
    assert joined_network(Home(tmp_path / "b")) is None
    assert made["network"]


def test_restored_keys_count_as_unused_on_network_they_create(typed_in: Typed, tmp_path: Path) -> None:
    phrase = tmp_path / "phrase"
    phrase.write_text("correct horse")
    assert typed_in("a", "keys", "export", "--out", tmp_path / "keys", "--export-passphrase-file", phrase)[0] == 0
    assert typed_in("c", "--passphrase-file", phrase, "keys", "import", tmp_path / "keys")[0] == 0
    identity = open_vault((tmp_path / "c" / "vault").read_bytes(), b"correct horse").identity
    has_signed = [EraKeyFiles(tmp_path / "c" / "eras", identity, NO_NETWORK).has_signed]
    made = typed_in(
        "c", "--passphrase-file", phrase, "network", "create", "new", "--mode", "sandbox", "--out", tmp_path / "n"
    )
    assert made[0] == 0
    has_signed.append(EraKeyFiles(tmp_path / "c" / "eras", identity, NO_NETWORK).has_signed)
    assert has_signed == [True, False], "else it would wait for others to show it the chain"


def test_create_joins_and_a_following_join_succeeds_once(typed_in: Typed, tmp_path: Path) -> None:
    file, home = tmp_path / "file", Home(tmp_path / "a")
    made = typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", file, "--replicas-gb", "2")[1]
    assert (made["joined"], made["rules"], home.config().replicas_gb) == (True, 3, 2)
    assert typed_in("a", "network", "invite")[1]["addresses"] == made["bootstrap"][0]["addresses"]
    assert typed_in("a", "record", "--input", file)[0] == 0
    assert typed_in("a", "network", "join", file, "--replicas-gb", "5")[0] == 0
    assert typed_in("a", "network", "join", file, "--replicas-gb", "6")[0] == 2
    assert home.config().replicas_gb == 5


def test_created_network_is_replaced_only_while_alone_and_unconfirmed(typed_in: Typed, tmp_path: Path) -> None:
    def create(home: str, name: str, *words: str) -> bool:
        code, made, _ = typed_in(home, "network", "create", name, "--mode", "sandbox", "--out", tmp_path / name, *words)
        assert code == 0
        return bool(made["joined"])

    def joined(home: str) -> str | None:
        terms = joined_network(Home(tmp_path / home))
        return None if terms is None else terms.genesis.name

    assert (create("a", "zero", "--no-join"), joined("a")) == (False, None)
    assert (create("a", "one"), create("a", "two"), joined("a")) == (True, True, "two")
    assert (typed_in("a", "network", "join", tmp_path / "one")[0], joined("a")) == (0, "one")
    assert (create("a", "three"), joined("a")) == (False, "one")
    assert create("b", "four")
    assert typed_in("b", "record", "--input", tmp_path / "one")[0] == 0
    write_contacts(Home(tmp_path / "b").contacts, (MemberContact(NodeId(bytes(32))),))
    assert (typed_in("b", "network", "join", tmp_path / "one")[0], joined("b")) == (2, "four")


def test_join_prints_the_admit_command_without_a_passphrase(
    typed_in: Typed, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "phrase").write_text("correct horse")
    identity = typed_in("c", "--passphrase-file", tmp_path / "phrase", "init")[1]["identity"]
    for home, rules in (("b", "1"), ("c", "2")):
        file = tmp_path / rules
        assert typed_in("a", "network", "create", "first", "--mode", "sandbox", "--rules", rules, "--out", file)[0] == 0
        assert main(["--home", str(tmp_path / home), "network", "join", str(file)]) == 0
        printed = capsys.readouterr().out
        assert f"rules      {rules}\n" in printed
        assert ("network admit" in printed) == (f"network admit {identity[:12]}" in printed) == (rules == "2")


@pytest.mark.parametrize(
    ("options", "version", "copies", "lease_days"),
    [
        ("", 4, 5, 730),
        ("--copies 7 --lease 26w", 4, 7, 182),
        ("--lease 6months", 4, 5, 180),
        ("--lease none", 4, 5, 0),
        ("--copies 3 --lease none", 3, 3, 0),
        ("--rules 2", 2, 3, 0),
    ],
)
def test_storage_terms_of_a_new_network(typed_in: Typed, tmp_path: Path, options, version, copies, lease_days) -> None:
    file = tmp_path / "file"
    assert typed_in("a", "network", "create", "first", "--mode", "sandbox", "--out", file, *options.split())[0] == 0
    assert file.read_text().startswith(f"lucid-network {version}\n")
    for shown in (typed_in("b", "network", "join", file)[1], typed_in("a", "network", "invite")[1]):
        assert (shown["copies"], shown["lease_ms"]) == (copies, lease_days * 86_400_000 or None)


@pytest.mark.parametrize("options", ["", "--copies 3", "--copies 3 --lease none", "--rules 2"])
def test_create_says_when_an_old_release_cannot_join(
    typed_in: Typed, tmp_path: Path, capsys, monkeypatch, options
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["--home", "a", "network", "create", "club", "--mode", "sandbox", "--no-join", *options.split()]) == 0
    is_too_new = Path("club.network").read_text().startswith("lucid-network 4\n")
    assert ("For 0.4.0, create the network with --copies 3 --lease none" in capsys.readouterr().out) == is_too_new


def test_mistyped_storage_terms_are_refused(typed_in: Typed, tmp_path: Path) -> None:
    create = ("a", "network", "create", "first", "--mode", "sandbox", "--out", tmp_path / "file")
    for option in ("--copies=2", "--copies=8", "--lease=2", "--lease=0d", "--lease=101y"):
        with pytest.raises(SystemExit, match="2"):
            typed_in(*create, option)
    for option in ("--lease=24m", "--lease=29d"):
        assert "at least 30 days" in typed_in(*create, option)[2]
    assert not (tmp_path / "file").exists()


def test_every_large_offer_is_told_where_earning_stops(typed_in: Typed, tmp_path: Path, capsys, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert typed_in("b", "network", "create", "other", "--mode", "sandbox", "--no-join")[0] == 0
    for command in (
        "a network create club --mode sandbox --replicas-gb 500",
        "b network join club.network --replicas-gb 500",
        "c init --insecure-plaintext-keys --network club.network --quota-gb 500",
        "c network move other.network --yes --force",
        "b status",
    ):
        main(["--home", *command.split()])
        printed = capsys.readouterr().out
        assert "earning stops at 8,192 replicas, about 21.3 GB of the 500.0 GB offered" in printed, command
        assert "status" in command or ("up to 5 copies" in printed and "lease is 2 years" in printed)
    assert all(CREDIT_LIMIT.lower() in str(texts["replicas_gb"]).lower() for texts in (SETTINGS, HINTS))


def test_estimate_of_where_earning_stops_follows_the_stored_replicas() -> None:
    assert not list(describe_uncredited(21 * 10**9))
    assert not list(describe_uncredited(50 * 10**9, 1_000, 12 * 10**9))
    assert "about 4.1 GB" in next(describe_uncredited(10**10, 10_000, 5 * 10**9))


def test_show_defaults_to_the_joined_network(typed_in: Typed, tmp_path: Path) -> None:
    code, _, error = typed_in("a", "network", "show")
    assert (code, "has not joined" in error) == (2, True)
    assert typed_in("a", "network", "create", "club", "--mode", "sandbox", "--out", tmp_path / "file")[0] == 0
    assert typed_in("a", "network", "show") == typed_in("b", "network", "show", tmp_path / "file")


def test_upgrade_says_that_it_repeats_the_storage_terms(typed_in: Typed, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert typed_in("a", "network", "create", "club", "--mode", "sandbox")[0] == 0
    warnings = [typed_in("a", "network", "upgrade", "--copies", copies)[2] for copies in "45"]
    assert ["the copies and the lease stay" in text for text in warnings] == [False, True]


def test_commands_say_what_to_do_next(typed_in, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert typed_in("a", "network", "create", "club", "--mode", "sandbox")[0] == 0
    PeerNames(Home(tmp_path / "a").names).set("b" * 64, "Bob")
    for words, code, expected in (
        ("network upgrade --copies 4 --yes", 0, "has it:\n  lucid-node network update\n"),
        ("store claim-replicas", 2, "This gives up all replicas that are not in"),
        ("store limit Bbo 1", 2, "no member is named 'Bbo': did you mean 'Bob'?"),
        ("store limit Zacharias 1", 2, "no member is named 'Zacharias', and"),
    ):
        assert main([*words.split(), "--home", str(tmp_path / "a")]) == code
        assert expected in "".join(capsys.readouterr())


@pytest.mark.parametrize("offer", [1, 500])
def test_offer_beyond_the_disk_is_pointed_out(offer: int, typed_in: Typed, tmp_path: Path, capsys, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("node.store.chunks.replicas.free_bytes", lambda _: 80 * 10**9)
    for command in (
        f"a network create club --mode sandbox --replicas-gb {offer}",
        f"b network join club.network --replicas-gb {offer}",
        f"c init --insecure-plaintext-keys --network club.network --quota-gb {offer}",
    ):
        code, _, warnings = typed_in(*command.split())
        assert (code, "GB is free for them" in warnings) == (0, offer == 500), command
    main(["--home", "b", "status"])
    assert ("GB more will fit" in capsys.readouterr().out) == (offer == 500)


def test_offer_that_looks_like_copies_is_explained(typed_in: Typed, tmp_path: Path, capsys, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["--home", "a", "network", "create", "club", "--mode", "sandbox", "--replicas", "4"]) == 0
    assert "means 4 GB of disk space. The network keeps 5 copies" in capsys.readouterr().out
    assert typed_in("a", "store", "limit", "ab" * 32, "5", "MB")[1]["limit"] == 5_000_000
