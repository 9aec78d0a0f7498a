"""The settings of a home: which there are, each with its default and its comment, and how people's spellings of them are read."""

import json
import re
from argparse import ArgumentTypeError
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

from node import value_parsers
from node.exits import UsageError

TEMPLATE: Final = """\
# Settings of this Lucid node. Every line is optional; what is commented out shows the default.

[record]
# fps = 15                 # frames a second of the screen, 1 to 60
# encoder = "auto"         # "auto" takes the first of FFmpeg's H.264 encoders that really encodes here
# audit = true             # key classes, focus, clipboard owner; never what was typed
# titles = false           # window titles in the audit trail: they can hold what was written
# sound = "off"            # "desktop" records what it plays, "mic" what its microphone hears

[store]
# quota_gb = 0             # most gigabytes (10^9 bytes) of sealed chunks of your own to keep; 0: whatever the disk has
# replicas_gb = 0          # most gigabytes to keep for others; 0: none
# retention = ""           # how long closed sessions are kept, as "90 days", "26 weeks" or "7 years"; empty: until you delete them.
                           # Each is told a day before it goes, and one on legal hold stays
# at = ""                  # where the records are, if not in this home: a cluster of MongoDB as `lucid-node store move` names it
# password_file = ""       # of the user in that name: a file whose first line is the password
# chunks_to = ""           # where the oldest recordings go when those here take too much: a folder, or a bucket of S3, as `to` under [backup]
# chunks_keys_file = ""    # of that bucket, as `keys_file` there
# chunks_region = ""       # of that bucket, as `region` there
# chunks_addressing = "auto"  # of that bucket, as `addressing` there
# chunks_here_gb = 100     # so many gigabytes of them stay here

[chain]
# keep = "auto"            # how far back this node has its network's blocks, as "90 days", "7 years" or "500000 blocks"; empty: all of
                           # them, and all that accounts ever had; "auto": two years, and all where newcomers begin, at the nodes that the
                           # network's file names. What they prove of your own sessions and earnings stays in any case

[backup]
# to = ""                  # where a running node copies this home to each day: a folder, as "/media/disk/lucid", or a bucket of S3, as
                           # "http://ADDRESS.onion/BUCKET" or "https://HOST/BUCKET", which is reached through tor; empty: nowhere
# keys_file = ""           # of a bucket: a file with its access key in the first line, and the secret one in the second
# region = ""              # of a bucket, such as "eu-central-1"; empty: taken from the URL or from the server's response
# addressing = "auto"      # "virtual" sends requests to BUCKET.HOST, "path" to HOST/BUCKET; "auto" uses the URL as it is written
# chunks = false           # the recordings as well, not their records alone
# chain = false            # the network's chain, too, for when all its other nodes might be gone
# append_only = false      # never delete anything there: for credentials that may write but not delete
# days = 7                 # of so many days the newest copy stays, and likewise
# weeks = 4
# months = 12

[alerts]
# file = ""                # where alerts are written, a line of JSON each, as "/var/log/lucid-alerts.jsonl"; empty: nowhere
# webhook = ""             # where they are posted as Prometheus' Alertmanager does: "http://ADDRESS.onion/PATH", which is reached
                           # through tor, or "http://127.0.0.1:PORT/PATH" of this machine; empty: nowhere
# report = false           # a report in words on the same ways each week, as `lucid-node report` shows it

[network]
# transport = "auto"       # "auto" is what the network's file says; "tor", or "loopback" for devnets
# listen = "127.0.0.1:0"   # loopback: where the daemon waits for other nodes of a devnet; port 0: a free one. Over tor only with
                           # mode "external": where your onion leads; port 0: to the unix socket `onion.socket` beside this file
# rpc = ""                 # Ethereum's JSON-RPC for programs of this machine, as "127.0.0.1:8545"; empty: none
# rpc_reader = ""          # who else may ask it, over an onion of its own: the key that `lucid-node keys reader` printed there;
                           # empty: nobody
# rpc_origins = ""         # pages of a browser that may ask it, as "https://app.example chrome-extension://ID" of a wallet; empty: none
# stripes = 3              # holders that send parts of one chunk at once when it is fetched, each on a circuit of its own; 1 to 4

[web]
# listen = ""              # this node's page for browsers, and its API for programs, as "127.0.0.1:8080" or "unix:/run/lucid/web"; empty: none
# reader = ""              # who else may open it, over an onion of its own: the key that `lucid-node keys reader` printed there;
                           # empty: nobody

[tor]
# mode = "managed"         # "managed": a tor of our own; "system": the machine's tor by its control port; "external": you
                           # run the onion service yourself and the daemon touches no control port
# control = ""             # system: the control socket or port, as /run/tor/control or 127.0.0.1:9051
# socks = ""               # external: the SOCKS socket or port of your tor, as 127.0.0.1:9050; system: else /run/tor/socks
# onion = ""               # external: your onion address and port, as ADDRESS.onion:4001; it has to lead to network.listen,
                           # in the torrc: HiddenServicePort 4001 127.0.0.1:PORT, or HiddenServicePort 4001 unix:HOME/onion.socket
# rotate_days = 0          # managed and system: days after which this node moves to a new onion, 0 to 3650; 0: never. The old one
                           # answers for 14 more, and the next move waits for its end
# allow_outdated = false   # true accepts a tor older than 0.4.9.11 on a public network
# bridges = ""             # managed: where Tor is blocked, bridges as bridges.torproject.org gives them, one a line between '''
                           # and ''': obfs4 192.0.2.7:443 FINGERPRINT cert=… iat-mode=0

[tron]
# nodes = ""               # where a network pays out: two nodes of TRON, of different operators, as "https://HOST http://ADDRESS.onion";
                           # they are asked through tor, and believed where they say the same; empty: none

[payouts]
# partners = ""            # nodes, by their ids, with which payments are passed on for signatures, beside those whose own
                           # accounts sign: of whoever prepares payments, or signs with a key in hardware

[wallet]
# pkcs11 = ""              # keys in a token or security module: the library that came with it, as "/usr/lib/softhsm/libsofthsm2.so"
# pin_file = ""            # a file whose first line is the token's PIN; empty: you are asked
# ledger = "usb"           # where a Ledger is met: "usb", or 127.0.0.1:PORT of its emulator
"""

AUTO: Final = "auto"
PAGE: Final = {"web_listen": "127.0.0.1:8080"}
"""What a home is made with besides, so that its owner has a page."""
_CHAIN_KEPT: Final = "2 years"
"""Of a node that nobody begins at: 6 GB, by docs/operations.md."""
_DAYS: Final = {"d": 1, "w": 7, "y": 366}


@dataclass(frozen=True, slots=True)
class Config:
    """The settings of one home."""

    fps: int = 15
    encoder: str = "auto"
    audit: bool = True
    titles: bool = False
    sound: str = "off"
    quota_gb: int = 0
    replicas_gb: int = 0
    retention: str = ""
    store_at: str = ""
    store_password_file: str = ""
    chain_keep: str = AUTO
    store_chunks_to: str = ""
    store_chunks_keys_file: str = ""
    store_chunks_here_gb: int = 100
    backup_to: str = ""
    backup_keys_file: str = ""
    backup_chunks: bool = False
    backup_chain: bool = False
    backup_append_only: bool = False
    backup_days: int = 7
    backup_weeks: int = 4
    backup_months: int = 12
    alerts_file: str = ""
    alerts_webhook: str = ""
    alerts_report: bool = False
    transport: str = AUTO
    listen: str = "127.0.0.1:0"
    rpc: str = ""
    rpc_reader: str = ""
    rpc_origins: str = ""
    stripes: int = 3
    web_listen: str = ""
    web_reader: str = ""
    tor_mode: str = "managed"
    tor_control: str = ""
    tor_socks: str = ""
    tor_onion: str = ""
    tor_rotate_days: int = 0
    tor_allow_outdated: bool = False
    tor_bridges: str = ""
    tron_nodes: str = ""
    payouts_partners: str = ""
    wallet_pkcs11: str = ""
    wallet_pin_file: str = ""
    wallet_ledger: str = "usb"
    backup_region: str = ""
    backup_addressing: str = AUTO
    store_chunks_region: str = ""
    store_chunks_addressing: str = AUTO

    @property
    def retention_s(self) -> int:
        """How many seconds a closed session is kept at the most, 0 for all time."""
        return _seconds(self.retention)

    def chain_blocks(self, slot_s: int, *, is_met_first: bool = False) -> int:
        """How many blocks of its network's chain a node keeps, 0 for all; slot_s is the time for one.

        Whoever has the chain in his backups keeps all: a network that lost all its nodes begins anew from the first block on. So does
        whom newcomers meet first, unless he says otherwise.
        """
        if self.backup_chain or (self.chain_keep == AUTO and is_met_first):
            return 0
        keep = _CHAIN_KEPT if self.chain_keep == AUTO else self.chain_keep
        return int(keep.partition("b")[0]) if "block" in keep else _seconds(keep) // slot_s


def _seconds(length: str) -> int:
    number, unit = re.match(r"(\d*) ?(.?)", length).groups()  # type: ignore[union-attr]
    return int(number or 0) * _DAYS.get(unit, 0) * 86_400


_SECTIONS: Final[Mapping[str, Mapping[str, str]]] = {
    # By section, the name of each setting in the file and in Config.
    "record": {"fps": "fps", "encoder": "encoder", "audit": "audit", "titles": "titles", "sound": "sound"},
    "store": {
        "quota_gb": "quota_gb",
        "replicas_gb": "replicas_gb",
        "retention": "retention",
        "at": "store_at",
        "password_file": "store_password_file",
        "chunks_to": "store_chunks_to",
        "chunks_keys_file": "store_chunks_keys_file",
        "chunks_region": "store_chunks_region",
        "chunks_addressing": "store_chunks_addressing",
        "chunks_here_gb": "store_chunks_here_gb",
    },
    "chain": {"keep": "chain_keep"},
    "backup": {
        "to": "backup_to",
        "keys_file": "backup_keys_file",
        "region": "backup_region",
        "addressing": "backup_addressing",
        "chunks": "backup_chunks",
        "chain": "backup_chain",
        "append_only": "backup_append_only",
        "days": "backup_days",
        "weeks": "backup_weeks",
        "months": "backup_months",
    },
    "alerts": {"file": "alerts_file", "webhook": "alerts_webhook", "report": "alerts_report"},
    "network": {
        "transport": "transport",
        "listen": "listen",
        "rpc": "rpc",
        "rpc_reader": "rpc_reader",
        "rpc_origins": "rpc_origins",
        "stripes": "stripes",
    },
    "web": {"listen": "web_listen", "reader": "web_reader"},
    "tor": {
        "mode": "tor_mode",
        "control": "tor_control",
        "socks": "tor_socks",
        "onion": "tor_onion",
        "rotate_days": "tor_rotate_days",
        "allow_outdated": "tor_allow_outdated",
        "bridges": "tor_bridges",
    },
    "tron": {"nodes": "tron_nodes"},
    "payouts": {"partners": "payouts_partners"},
    "wallet": {"pkcs11": "wallet_pkcs11", "pin_file": "wallet_pin_file", "ledger": "wallet_ledger"},
}
_RANGES: Final[Mapping[str, tuple[int, int]]] = {
    "fps": (1, 60),
    "quota_gb": (0, 1_000_000),
    "replicas_gb": (0, 1_000_000),
    "store_chunks_here_gb": (0, 1_000_000),
    "stripes": (1, 4),
    "backup_days": (0, 3650),
    "backup_weeks": (0, 520),
    "backup_months": (0, 1200),
    "tor_rotate_days": (0, 3650),
}
_READ: Final[Mapping[str, Callable[[str], Any]]] = {
    "fps": value_parsers.fps,
    "quota_gb": value_parsers.quota,
    "replicas_gb": value_parsers.quota,
    "tor_bridges": value_parsers.bridges,
}
_READ_KIND: Final[Mapping[type, Callable[[str], Any]]] = {
    str: value_parsers.line,
    bool: value_parsers.flag,
    int: partial(value_parsers.whole, low=-(10**15), high=10**15, what="a whole number"),
}
_SEPARATORS: Final = {"tor_bridges": "\n", "rpc_origins": " ", "tron_nodes": " ", "payouts_partners": " "}
"""What parts the values of a setting with several, which may stand in a list too."""
_PORT: Final = "(?:[1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])"
_BRIDGE: Final = rf"(?:\w+ )?(?:\d+(?:\.\d+){{3}}|\[[0-9A-Fa-f:.]+\]):{_PORT}(?: [0-9A-Fa-f]{{40}})?(?: [\w-]+=[!-~]+)*"
_URL: Final = r"https?://[^\s,]+"
_ORIGIN: Final = r"[a-z][a-z-]*://[^\s/,]+"
_LENGTH: Final = r"|[1-9]\d{0,4} ?(?:d|days?|w|weeks?|y|years?)"
_LENGTHS: Final = 'a length of time as "90 days", "26 weeks" or "7 years"'
_FORMS: Final[Mapping[str, tuple[str, str]]] = {
    # What a text has to look like, and in words; whatever leads off this machine other than by tor has no form here.
    "store_at": ("|mongodb://[^\\s]+", "mongodb://127.0.0.1:PORT/DATABASE, or nothing"),
    "store_chunks_to": (rf"|/.+|{_URL}", "a folder's whole path, or a bucket's URL, or nothing"),
    "store_chunks_keys_file": ("|/.+", "a file's whole path, or nothing"),
    "store_password_file": ("|/.+", "a file's whole path, or nothing"),
    "retention": (_LENGTH, f"{_LENGTHS}, or nothing"),
    "chain_keep": (rf"{AUTO}|{_LENGTH}|[1-9]\d{{0,8}} ?blocks?", f'{_LENGTHS}, or as "500000 blocks", or nothing'),
    "sound": ("off|desktop|mic", '"off", "desktop" or "mic"'),
    "backup_to": (rf"|/.+|{_URL}", "a folder's whole path, or a bucket's URL, or nothing"),
    "backup_keys_file": ("|/.+", "a file's whole path, or nothing"),
    **dict.fromkeys(
        ("backup_region", "store_chunks_region"), ("[A-Za-z0-9_-]{0,63}", 'a region such as "eu-central-1", or nothing')
    ),
    **dict.fromkeys(
        ("backup_addressing", "store_chunks_addressing"), ("auto|path|virtual", '"auto", "path" or "virtual"')
    ),
    "alerts_file": ("|/.+", "a file's whole path, or nothing"),
    "alerts_webhook": (
        rf"|(?i:http://(?:127\.0\.0\.1|localhost|[a-z2-7]{{56}}\.onion))(?::{_PORT})?(?:/[!-~]*)?",
        "http://ADDRESS.onion/PATH or http://127.0.0.1:PORT/PATH, or nothing: alerts leave this machine through tor alone",
    ),
    "transport": ("auto|tor|loopback", '"auto", "tor" or "loopback"'),
    "listen": (rf"127\.0\.0\.1:(?:0|{_PORT})", "127.0.0.1:PORT"),
    "rpc": (rf"|127\.0\.0\.1:{_PORT}", "127.0.0.1:PORT, or nothing"),
    "rpc_reader": ("|[A-Z2-7]{52}", "a key of 52 letters and digits, or nothing"),
    "web_listen": (rf"|unix:/.+|127\.0\.0\.1:{_PORT}", "127.0.0.1:PORT or unix:/PATH, or nothing"),
    "web_reader": ("|[A-Z2-7]{52}", "a key of 52 letters and digits, or nothing"),
    "rpc_origins": (rf"|{_ORIGIN}(?: {_ORIGIN})*", "origins as https://app.example, a blank between them, or nothing"),
    "tron_nodes": (rf"|{_URL}(?: {_URL})*", "URLs as https://HOST, a blank between them, or nothing"),
    "payouts_partners": (
        "|[0-9a-fA-F]{64}(?: [0-9a-fA-F]{64})*",
        "nodes' ids of 64 hex digits, a blank between them, or nothing",
    ),
    "tor_mode": ("managed|system|external", '"managed", "system" or "external"'),
    "tor_control": (rf"|/.+|127\.0\.0\.1:{_PORT}", "a socket's whole path or 127.0.0.1:PORT"),
    "tor_socks": (rf"|/.+|127\.0\.0\.1:{_PORT}", "a socket's whole path or 127.0.0.1:PORT"),
    "tor_bridges": (rf"|{_BRIDGE}(?:\n{_BRIDGE})*", "bridges as `obfs4 ADDRESS:PORT FINGERPRINT cert=…`, one a line"),
    "tor_onion": (rf"|[a-z2-7]{{56}}\.onion:{_PORT}", "ADDRESS.onion:PORT"),
    "wallet_pkcs11": ("|/.+", "a library's whole path, or nothing"),
    "wallet_pin_file": ("|/.+", "a file's whole path, or nothing"),
    "wallet_ledger": (rf"usb|127\.0\.0\.1:{_PORT}", '"usb", or 127.0.0.1:PORT'),
}
_NEEDED: Final[Mapping[str, tuple[str, ...]]] = {"system": ("tor_control",), "external": ("tor_socks", "tor_onion")}


def written(chosen: Mapping[str, int | str], text: str = TEMPLATE) -> str:
    """A text with some settings in force, by their names in Config: where they stand, commented or not, or else first in their section."""
    for key, value in chosen.items():
        section, name = next((one, name) for one, names in _SECTIONS.items() for name, of in names.items() if of == key)
        line = f"{name} = {json.dumps(value)}"
        if (begins := re.search(rf"(?m)^\s*\[{section}\].*$", text)) is None:
            text = f"{text.rstrip()}\n\n[{section}]\n{line}\n"
            continue
        before, rest = text[: begins.end()], text[begins.end() :]
        ends = re.search(r"(?m)^\s*\[", rest)
        inside, after = (rest, "") if ends is None else (rest[: ends.start()], rest[ends.start() :])
        inside, count = re.subn(rf"(?m)^(?:# )?{name}\s*=\s*[^\s#]+", line.replace("\\", r"\\"), inside, count=1)
        text = before + (inside if count else f"\n{line}{inside}") + after
    return text


def checked(file: Path, text: str, table: Mapping[str, Any]) -> Config:
    """The settings of a file's text; every error in it is told at once, with its line."""
    wrong, values = [], dict[str, Any]()
    homes = {name: section for section, names in _SECTIONS.items() for name in names}
    for section, settings in table.items():
        if section in homes and not isinstance(settings, dict):
            wrong.append(f"{_line_of(text, section)}{section} stands in no section: put it under [{homes[section]}]")
            continue
        if section not in _SECTIONS or not isinstance(settings, dict):
            wrong.append(f"{_line_of(text, section)}[{section}] is no section; the sections are {', '.join(_SECTIONS)}")
            continue
        for name, value in settings.items():
            where, key = f"{_line_of(text, name)}{section}.{name}", _SECTIONS[section].get(name)
            if key is None:
                wrong.append(f"{where} is no setting; {section} has {', '.join(_SECTIONS[section])}")
                continue
            try:
                values[key] = _value(key, value)
            except ArgumentTypeError as error:
                wrong.append(f"{where} {error}")
    mode = values.get("tor_mode", "")
    lacking = [key.removeprefix("tor_") for key in _NEEDED.get(mode, ()) if not values.get(key)]
    wrong += [f'tor.mode = "{mode}" needs tor.{name}' for name in lacking]
    if mode in _NEEDED and values.get("tor_bridges"):
        wrong.append(
            f'tor.bridges is for a tor of our own, and tor.mode is "{mode}": put them into the torrc of that tor'
        )
    if wrong:
        raise UsageError(f"{file}: " + "; ".join(wrong))
    return Config(**values)


def _line_of(text: str, name: str) -> str:
    """Where a name stands in the settings, to begin a sentence with."""
    for number, row in enumerate(text.splitlines(), 1):
        if re.match(rf"[\s\[]*{re.escape(name)}\b", row):
            return f"line {number}: "
    return ""


def _value(key: str, value: object) -> Any:
    """A setting's value, in its type however it was written; raises ArgumentTypeError saying what it has to be."""
    kind = type(getattr(Config(), key))
    if isinstance(value, list) and key in _SEPARATORS:
        value = _SEPARATORS[key].join(map(str, value))
    if type(value) is not kind or kind is str:
        if not isinstance(value, (str, int, float)):
            raise ArgumentTypeError(f"must be one value of type {kind.__name__}")
        try:
            value = _READ.get(key, _READ_KIND[kind])(str(value))
        except ArgumentTypeError as error:
            raise ArgumentTypeError(f"is wrong: {error}") from error
    if key in _RANGES and not _RANGES[key][0] <= value <= _RANGES[key][1]:  # type: ignore[operator]
        raise ArgumentTypeError(f"is {value} and must be {_RANGES[key][0]} to {_RANGES[key][1]}")
    if key not in _FORMS:
        return value
    text = str(value)
    for spelled in (text, text.lower(), text.upper(), text.lower().replace("localhost", "127.0.0.1")):
        if re.fullmatch(_FORMS[key][0], spelled):
            return spelled
    raise ArgumentTypeError(f"is {text!r} and must be {_FORMS[key][1]}")
