"""Every kind of link and invitation survives every change that pasting makes, wherever it is entered."""

import codecs
import textwrap
from urllib.parse import quote

import pytest

from consensus.machine.pool_terms import new_terms
from consensus.params import LeaderRule
from node.chain.pool_api import read_code, write_code
from node.cli import parser
from node.commands.desktop.connect import _read_invitation
from node.exits import CommandError, UsageError
from node.home.data_directory import Home
from node.jobs.requests import job_request
from node.joining import fetch
from node.joining.link import JoinLink, pasted_network
from node.joining.pairing import read_offer
from node.network_spec import network_file
from node.network_spec.network_file import TIMINGS, Carrier, Genesis, Mode, NetworkTerms
from node.sharing.invitation import Invitation
from node.sharing.links.link import DeviceLink, Link
from node.tor.onion import onion_of
from node.tor.transport import multiaddr
from node.wallet import pairing
from tests.consensus.worlds import NETWORK, key

PARSER = parser()
NODE = key(1).public
ONION = onion_of(bytes(32))
GENESIS = Genesis("club", Mode.SANDBOX, NODE, 1, TIMINGS[Mode.SANDBOX], LeaderRule.SORTITION, (NODE,), 0, Carrier.TOR)
TERMS = NetworkTerms(GENESIS, 1, 1, ())
SIGNED = network_file.seal_terms(TERMS, key(1))
PAIRING_CODE = "0123456789ABCDEF"
VALUES = {
    "share": Link(f"{ONION}.onion", b"s" * 16, b"f" * 16),
    "device": DeviceLink(f"{ONION}.onion", b"d" * 32),
    "visit": Invitation(NODE, (multiaddr(ONION),), b"i" * 32, b"s" * 16, 5),
    "join": JoinLink(NETWORK[:20], Carrier.TOR, (multiaddr(ONION),)),
    "pair": pairing.Offer(NODE, "laptop", 1, (b"m" * 32,), b""),
    "pool": new_terms(key(1), NETWORK, [NODE], 1, [NODE, key(2).public], b"p" * 20),
    "network": fetch.FetchedNetwork(SIGNED, TERMS),
}
TEXTS = {
    **{kind: VALUES[kind].text() for kind in ("share", "device", "visit", "join")},
    "pair": pairing.seal(VALUES["pair"], PAIRING_CODE, 1 << 50, pairing.Cost(1, 8192), bytes)[1],
    "pool": write_code(VALUES["pool"], NETWORK),
    "network": network_file.qr_text(SIGNED),
}
COMMANDS = {
    "share": ("connect", "invitation"),
    "device": ("machines add office", "device_link"),
    "visit": ("connect", "invitation"),
    "join": ("network join", "file"),
    "pair": ("init --pair", "pair"),
    "pool": ("pool join", "code"),
    "network": ("network join", "file"),
}
SURROUNDINGS = [
    *("{}", "  {}\r\n", "{}.", "{},", "<{}>", "({})", '"{}"', "„{}“", "`{}`", "**{}**", "\ufeff{}", "\u202a{}\u202c"),
    *("$ lucid-node connect {} --name Ann", "[here]({})", '<a href="{0}">{0}</a>', "{0}\n{0}"),
    "Grüße, Bob:\n\n{}\nsee you at 10\n-- \nAnn",
    "https://example.org/help or help.onion explains this: {} thanks",
]
BREAKS = ["\n", "=\r\n", "\r\n> > ", " ", "\t", "\u00a0", "\u200b", "\u200d", "\u00ad", "\u2060", "\u2028"]
ENCODINGS = [
    *((b"", name) for name in ("utf-8", "utf-8-sig", "utf-16-le", "utf-16-be")),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
]


def manglings(text):
    yield from (surrounding.format(text) for surrounding in SURROUNDINGS)
    yield from (separator.join(textwrap.wrap(text, 7)) for separator in BREAKS)
    yield from (text.upper(), text.lower(), text.capitalize(), text.replace("-", "\u2011"))
    yield f"https://example.org/?url={quote(quote(text, safe=''))}&data=05"
    if not text.startswith("LUCID-NETWORK"):
        yield text.partition(":")[2]


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setattr(fetch, "fetch_network", lambda link, _home, _report: link)
    return Home(tmp_path)


def enter(kind, home, *words):
    """Return what the command for this kind makes of its arguments."""
    command, name = COMMANDS[kind]
    text = getattr(PARSER.parse_args([*command.split(), *words]), name)
    if kind == "pool":
        return read_code(text, NETWORK)
    if kind == "pair":
        return read_offer(text, "desktop", lambda: PAIRING_CODE).offer
    return fetch.find_network(text, home, print) if kind in {"join", "network"} else _read_invitation(text, home)


@pytest.mark.parametrize("kind", TEXTS)
def test_argument_survives_every_mangling(kind, home):
    for text in manglings(TEXTS[kind]):
        assert enter(kind, home, text) == VALUES[kind], text


@pytest.mark.parametrize("kind", [kind for kind in TEXTS if kind != "pool"])
def test_file_survives_every_mangling_in_every_encoding(kind, home, tmp_path):
    files = [mark + text.encode(name) for text in manglings(TEXTS[kind]) for mark, name in ENCODINGS]
    for data in (*files, f"{'Grüße ' * 3000}\n{TEXTS[kind]}".encode("cp1252")):
        (tmp_path / "message").write_bytes(data)
        assert enter(kind, home, str(tmp_path / "message")) == VALUES[kind], data


@pytest.mark.parametrize("kind", ["share", "device", "visit"])
def test_connect_form_survives_every_mangling(kind):
    for text in manglings(TEXTS[kind]):
        assert job_request({"command": "connect", "invitation": text}).target == VALUES[kind], text


@pytest.mark.parametrize("kind", ["join", "network"])
def test_network_form_survives_every_mangling(kind, home):
    for text in manglings(TEXTS[kind]):
        assert fetch.network_from(pasted_network(text), "this", home, print) == VALUES[kind], text


@pytest.mark.parametrize("kind", TEXTS)
def test_wrapped_text_needs_no_quotes_but_a_further_word_is_refused(kind, home):
    pieces = textwrap.wrap(TEXTS[kind], 50)
    assert enter(kind, home, *pieces) == VALUES[kind]
    with pytest.raises(UsageError, match="unrecognized arguments"):
        enter(kind, home, *pieces, "ann")


@pytest.mark.parametrize("kind", TEXTS)
def test_truncated_text_and_other_kinds_are_refused(kind, home):
    truncated = [TEXTS[kind][:length] for length in range(1, len(TEXTS[kind]))]
    for text in (*truncated, TEXTS["visit" if kind == "pool" else "pool"]):
        with pytest.raises(CommandError):
            enter(kind, home, text)


def test_next_word_does_not_complete_a_truncated_invitation(home):
    for missing in range(1, 6):
        with pytest.raises(UsageError):
            enter("visit", home, f"{TEXTS['visit'][:-missing]} aaaaaaaa")


@pytest.mark.parametrize("kind", ["share", "device"])
def test_next_words_do_not_complete_a_truncated_link(kind, home):
    for missing in range(1, 10):
        with pytest.raises(UsageError, match="not a complete link"):
            enter(kind, home, f"{TEXTS[kind][:-missing]} and thanks")


def test_network_file_survives_invisible_characters():
    text = network_file.write_file(SIGNED, []).replace("\n", "\u200b\n").replace(" ", "\u00a0")
    assert network_file.read_file(text) == SIGNED


@pytest.mark.parametrize(("contents", "remains"), [("> {}\n", False), ("{}\nmy notes", True), ("メモ {}", True)])
def test_used_offer_is_deleted_only_if_its_file_holds_nothing_else(contents, remains, tmp_path):
    file = tmp_path / "offer"
    file.write_text(contents.format(TEXTS["pair"]), encoding="utf-8")
    read_offer(str(file), "desktop", lambda: PAIRING_CODE).discard()
    assert file.exists() is remains
