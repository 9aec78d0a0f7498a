"""The settings in config.toml.

Each setting is declared once, as a field of `Config`. Its validation, the config.toml template and the configuration
reference are derived from that declaration.
"""

import json
import re
from argparse import ArgumentTypeError
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

from consensus.time_units import DAY_S
from node.exits import UsageError
from node.text import value_parsers

AUTO: Final = "auto"
INITIAL_SETTINGS: Final = {"web_listen": "127.0.0.1:8080"}
"""The settings that a new data directory starts with, so that its web UI is enabled."""
_CHAIN_KEPT: Final = "2 years"
"""The chain history that a node keeps by default unless it is a bootstrap node: about 6 GB."""
_DAYS: Final = {"d": 1, "w": 7, "y": 366}
_Value = TypeVar("_Value", bool, int, str)


@dataclass(frozen=True, slots=True)
class TextFormat:
    """The values that a string setting accepts. No format allows a connection off this machine except through tor."""

    pattern: str
    description: str
    choices: tuple[str, ...] = ()
    """All values, if they are a fixed list."""
    is_secret: bool = False
    """Whether a value may contain a key, so that an error must not repeat it."""


@dataclass(frozen=True, slots=True)
class SettingSpec:
    """The declaration of one setting. Its type is that of its default."""

    section: str
    name: str
    default: bool | int | str
    description: str
    accepts: range | TextFormat | None
    parse: Callable[[str], Any]
    separator: str | None
    """The separator of a setting with several values, which may also be written as a TOML array."""

    @property
    def path(self) -> str:
        """The name by which users know the setting: SECTION.NAME."""
        return f"{self.section}.{self.name}"

    @property
    def accepted(self) -> str:
        """A description of the valid values."""
        match self.accepts:
            case range():
                return f"{self.accepts[0]} to {self.accepts[-1]}"
            case TextFormat():
                return self.accepts.description
            case None:
                return "true or false" if isinstance(self.default, bool) else "any text"

    def read(self, value: object) -> Any:
        """Convert a value from the file to this setting's type. Raise ArgumentTypeError if it is invalid."""
        kind = type(self.default)
        if isinstance(value, list) and self.separator is not None:
            value = self.separator.join(map(str, value))
        if type(value) is not kind or kind is str:
            if not isinstance(value, (str, int, float)):
                raise ArgumentTypeError(f"must be one value of type {kind.__name__}")
            try:
                value = self.parse(str(value))
            except ArgumentTypeError as error:
                raise ArgumentTypeError(f"is invalid: {error}") from error
        if isinstance(self.accepts, range) and value not in self.accepts:
            raise ArgumentTypeError(f"is {value} and must be {self.accepted}")
        if not isinstance(self.accepts, TextFormat):
            return value
        text = str(value)
        for variant in (text, text.lower(), text.upper(), text.lower().replace("localhost", "127.0.0.1")):
            if re.fullmatch(self.accepts.pattern, variant):
                return variant
        if self.accepts.is_secret:
            raise ArgumentTypeError(f"must be {self.accepted}")
        raise ArgumentTypeError(f"is {text!r} and must be {self.accepted}")


def _parser(name: str, default: object, accepts: range | TextFormat | None) -> Callable[[str], Any]:
    """Return the parser for a setting that is written as text. Every number has a range, which its errors name."""
    if isinstance(accepts, range):
        unit = "gb" if "gb" in name.split("_") else ""
        return partial(value_parsers.integer, low=accepts[0], high=accepts[-1], what="a valid value", unit=unit)
    return value_parsers.flag if isinstance(default, bool) else value_parsers.line


def _setting(
    path: str,
    default: _Value,
    description: str,
    accepts: range | TextFormat | None = None,
    *,
    parse: Callable[[str], Any] | None = None,
    separator: str | None = None,
) -> _Value:
    """Declare a field of `Config`. `path` is its SECTION.NAME in the file."""
    section, name = path.split(".")
    spec = SettingSpec(
        section, name, default, description, accepts, parse or _parser(name, default, accepts), separator
    )
    return field(default=default, metadata={"spec": spec})


def _between(low: int, high: int) -> range:
    return range(low, high + 1)


def _one_of(*words: str) -> TextFormat:
    *others, last = map(json.dumps, words)
    return TextFormat("|".join(words), f"{', '.join(others)} or {last}", words)


_PORT: Final = "(?:[1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])"
_BRIDGE: Final = rf"(?:\w+ )?(?:\d+(?:\.\d+){{3}}|\[[0-9A-Fa-f:.]+\]):{_PORT}(?: [0-9A-Fa-f]{{40}})?(?: [\w-]+=[!-~]+)*"
_URL: Final = r"https?://[^\s,]+"
_TRON_NODE: Final = rf"{_URL}(?:,[a-z-]+=[^\s,]+)*"
_HTTP_URL: Final = rf"https?://[A-Za-z0-9.-]+(?::{_PORT})?(?:/[!-~]*)?"
_REMOTE_HOST: Final = r"(?!127\.)(?![^:/]{254})(?:[a-z0-9-]{1,63}\.)+[a-z0-9-]{1,63}"
_OWNER_LIMIT: Final = "[0-9a-f]{64}=[0-9]{1,16}"
_ORIGIN: Final = r"[a-z][a-z-]*://[^\s/,]+"
_LENGTH: Final = r"|[1-9]\d{0,4} ?(?:d|days?|w|weeks?|y|years?)"
_LENGTHS: Final = 'a duration such as "90 days", "26 weeks" or "7 years"'
_GIGABYTES: Final = _between(0, 1_000_000)
_FILE: Final = TextFormat("|/.+", "an absolute file path, or empty")
_DESTINATION: Final = TextFormat(rf"|/.+|{_URL}", "an absolute directory path, a bucket's URL, or empty")
_REGION: Final = TextFormat("[A-Za-z0-9_-]{0,63}", 'a region such as "eu-central-1", or empty')
_ADDRESSING: Final = _one_of(AUTO, "path", "virtual")
_CLIENT_KEY: Final = TextFormat("|[A-Z2-7]{52}", "a key of 52 letters and digits, or empty")
_TOR_ENDPOINT: Final = TextFormat(rf"|/.+|127\.0\.0\.1:{_PORT}", "an absolute socket path or 127.0.0.1:PORT")


@dataclass(frozen=True, slots=True)
class Config:
    """The settings of one node."""

    fps: int = _setting(
        "record.fps",
        15,
        "Frames per second of a screen recording. If this is not set, `share` uses 25.",
        _between(1, 60),
        parse=value_parsers.fps,
    )
    encoder: str = _setting(
        "record.encoder", AUTO, 'The FFmpeg H.264 encoder. "auto" uses the first one that works on this machine.'
    )
    audit: bool = _setting(
        "record.audit",
        default=True,
        description=(
            "Record an audit trail of key classes, focus changes and clipboard owners. "
            "It never contains the typed text."
        ),
    )
    titles: bool = _setting(
        "record.titles",
        default=False,
        description="Include window titles in the audit trail. Titles can reveal text that was typed.",
    )
    sound: str = _setting(
        "record.sound",
        "off",
        'The sound to record: "desktop" is the audio output, and "mic" is the microphone.',
        _one_of("off", "desktop", "mic"),
    )
    timestamps: str = _setting(
        "record.timestamps",
        "ask",
        "Whether recordings get RFC 3161 timestamps. The requests leave Tor by an exit. "
        'With "ask", nothing is sent until you have agreed at a terminal.',
        _one_of("ask", "on", "off"),
    )
    timestamp_authorities: str = _setting(
        "record.timestamp_authorities",
        "http://timestamp.digicert.com http://timestamp.sectigo.com",
        "The timestamp authorities. Each is asked for every timestamp, through tor unless it is on this machine.",
        TextFormat(rf"{_HTTP_URL}(?: {_HTTP_URL})*", "URLs such as http://HOST/PATH, separated by spaces"),
        separator=" ",
    )
    timestamp_roots: str = _setting(
        "record.timestamp_roots",
        "",
        "A PEM or DER file with the certificates of authorities that you chose. A response is stored only if it leads "
        "to one of these or to a root that Lucid pins.",
        _FILE,
    )

    quota_gb: int = _setting(
        "store.quota_gb",
        0,
        "The disk quota for your own sealed chunks, in gigabytes (10^9 bytes). 0 means no limit.",
        _GIGABYTES,
        parse=value_parsers.quota,
    )
    replicas_gb: int = _setting(
        "store.replicas_gb",
        0,
        "The disk space offered for other nodes' chunks, in gigabytes. 0 offers none. "
        "Only 8,192 replicas earn credit, about 21 GB of office recordings.",
        _GIGABYTES,
        parse=value_parsers.quota,
    )
    replicas_at: str = _setting(
        "store.replicas_at",
        "",
        "The existing directory in which other nodes' chunks are kept. When it changes, the node moves them there. "
        "If empty, they are kept in the data directory.",
        TextFormat("|/.+", "an absolute directory path, or empty"),
    )
    owner_limits: str = _setting(
        "store.owner_limits",
        "",
        "The most bytes that you store for certain owners, where 0 refuses the owner. "
        "`lucid-node store limit OWNER SIZE` edits this list.",
        TextFormat(rf"|{_OWNER_LIMIT}(?: {_OWNER_LIMIT})*", "entries NODE_ID=BYTES, separated by spaces, or empty"),
        separator=" ",
    )
    admitted_only: bool = _setting(
        "store.admitted_only",
        default=False,
        description=(
            "Store replicas of your recordings only on members that the voters have admitted. "
            "Existing replicas are moved to them."
        ),
    )
    retention: str = _setting(
        "store.retention",
        "",
        "How long closed sessions are kept. Each deletion is announced a day in advance, "
        "and sessions on legal hold are kept. If empty, sessions are kept until you delete them.",
        TextFormat(_LENGTH, f"{_LENGTHS}, or empty"),
    )
    store_at: str = _setting(
        "store.at",
        "",
        "The MongoDB cluster that stores the records, as set by `lucid-node store move`. If empty, "
        "they are stored in the data directory.",
        TextFormat("|mongodb://[^\\s]+", "mongodb://127.0.0.1:PORT/DATABASE, or empty"),
    )
    store_password_file: str = _setting(
        "store.password_file", "", "A file whose first line is the password of the user in store.at.", _FILE
    )
    store_chunks_to: str = _setting(
        "store.chunks_to",
        "",
        "The directory or S3 bucket to which the oldest recordings are moved when the local ones exceed "
        "store.chunks_here_gb. It is written like backup.to.",
        _DESTINATION,
    )
    store_chunks_keys_file: str = _setting(
        "store.chunks_keys_file", "", "The credentials for store.chunks_to, as in backup.keys_file.", _FILE
    )
    store_chunks_region: str = _setting(
        "store.chunks_region", "", "The region of store.chunks_to, as in backup.region.", _REGION
    )
    store_chunks_addressing: str = _setting(
        "store.chunks_addressing",
        AUTO,
        "The addressing style of store.chunks_to, as in backup.addressing.",
        _ADDRESSING,
    )
    store_chunks_here_gb: int = _setting(
        "store.chunks_here_gb",
        100,
        "The gigabytes of recordings that stay on the local disk when store.chunks_to is set.",
        _GIGABYTES,
    )

    search_index: bool = _setting(
        "search.index",
        default=False,
        description=(
            "Index closed sessions, so that a search also finds guests, files, applications and text that was on "
            "screen. The index can contain anything that was typed in view. It is encrypted, and is removed when you "
            "turn this off."
        ),
    )
    search_languages: str = _setting(
        "search.languages",
        AUTO,
        "The languages of on-screen text. Each needs its package, such as tesseract-ocr-deu, and slows indexing down. "
        '"auto" is English and the installed languages of the locale. Adding a language indexes all sessions again.',
        TextFormat("[a-z_]{3,20}(?: [a-z_]{3,20})*", '"auto", or language codes of Tesseract, such as "eng deu"'),
        separator=" ",
    )

    chain_keep: str = _setting(
        "chain.keep",
        AUTO,
        'How much chain history this node keeps. If empty, it keeps all blocks and all past account states. "auto" '
        "keeps two years, or all blocks on a bootstrap node that the network file lists. "
        "The proofs of your own sessions and earnings are always kept.",
        TextFormat(
            rf"{AUTO}|{_LENGTH}|[1-9]\d{{0,8}} ?blocks?",
            f'"auto", {_LENGTHS}, a count such as "500000 blocks", or empty',
        ),
    )
    chain_replay_max: int = _setting(
        "chain.replay_max",
        5_000,
        "A node that is more than this many blocks behind fetches a checkpoint from its peers instead of replaying "
        "them. With 0 it always replays. A node that keeps all blocks fetches one only if it cannot replay.",
        _between(0, 1_000_000_000),
    )

    backup_to: str = _setting(
        "backup.to",
        "",
        'The destination of automatic backups: a directory such as "/media/disk/lucid", or '
        'an S3 bucket such as "http://ADDRESS.onion/BUCKET" or "https://HOST/BUCKET", which is reached through tor. '
        "If empty, there are no automatic backups.",
        _DESTINATION,
    )
    backup_keys_file: str = _setting(
        "backup.keys_file",
        "",
        "A file with the bucket's access key on the first line and its secret key on the second.",
        _FILE,
    )
    backup_region: str = _setting(
        "backup.region",
        "",
        "The bucket's region. If empty, it is taken from the URL or from the server's response.",
        _REGION,
    )
    backup_addressing: str = _setting(
        "backup.addressing",
        AUTO,
        'The addressing style: "virtual" sends requests to BUCKET.HOST, "path" to HOST/BUCKET, '
        'and "auto" uses the URL as it is written.',
        _ADDRESSING,
    )
    backup_chunks: bool = _setting(
        "backup.chunks",
        default=True,
        description=(
            "Back up the recordings, not only their records. If this is not set, a node in a network "
            "leaves them out only at a destination whose backups have never had them."
        ),
    )
    backup_chain: bool = _setting(
        "backup.chain",
        default=False,
        description=(
            "Back up the network's chain, in case all its other nodes are lost. The node then keeps the whole chain, "
            "regardless of chain.keep."
        ),
    )
    backup_append_only: bool = _setting(
        "backup.append_only",
        default=False,
        description="Never delete anything at the destination, for credentials that may write but not delete.",
    )
    backup_days: int = _setting("backup.days", 7, "The number of daily snapshots to keep.", _between(0, 3650))
    backup_weeks: int = _setting("backup.weeks", 4, "The number of weekly snapshots to keep.", _between(0, 520))
    backup_months: int = _setting("backup.months", 12, "The number of monthly snapshots to keep.", _between(0, 1200))
    backup_check_mb_per_day: int = _setting(
        "backup.check_mb_per_day",
        100,
        "The megabytes that the daily check downloads from each bucket, on average. After finding damage it reads up "
        "to ten times as much. 0 turns the daily check of buckets off.",
        _between(0, 1_000_000),
    )

    alerts_file: str = _setting(
        "alerts.file",
        "",
        'A file to which each alert is appended as one line of JSON, such as "/var/log/lucid-alerts.jsonl".',
        _FILE,
    )
    alerts_webhook: str = _setting(
        "alerts.webhook",
        "",
        "A URL to which alerts are posted. An http:// URL must be an onion service or on this machine. An https:// "
        "URL, such as a topic of ntfy, is reached through a Tor exit: that service can read your alerts, but does not "
        "see your IP address.",
        TextFormat(
            rf"|(?ai:http://(?:127\.0\.0\.1|localhost|[a-z2-7]{{56}}\.onion)|https://{_REMOTE_HOST})"
            rf"(?::{_PORT})?(?:/[!-~]*)?",
            "https://HOST/PATH, http://ADDRESS.onion/PATH, http://127.0.0.1:PORT/PATH, or empty: "
            "alerts leave this machine only through tor",
            is_secret=True,
        ),
    )
    alerts_format: str = _setting(
        "alerts.format",
        AUTO,
        'What the webhook receives: "text" for a push service such as ntfy, or "alertmanager" for the JSON of '
        'Prometheus Alertmanager, which includes the node ID. "auto" means text for https:// and JSON for http://.',
        _one_of(AUTO, "text", "alertmanager"),
    )
    alerts_desktop: bool = _setting(
        "alerts.desktop", default=True, description="Show alerts as notifications on this user's desktop."
    )
    alerts_report: bool = _setting(
        "alerts.report",
        default=False,
        description="Also send the output of `lucid-node report` to the file and the webhook every week.",
    )

    transport: str = _setting(
        "network.transport",
        AUTO,
        'How this node connects to others. "auto" follows the network file, and "loopback" is for devnets.',
        _one_of(AUTO, "tor", "loopback"),
    )
    listen: str = _setting(
        "network.listen",
        "127.0.0.1:0",
        "With the loopback transport, the address on which the daemon accepts other nodes; port 0 selects a free "
        'port. Over Tor it is used only if tor.mode is "external", as the target of your onion service; '
        "port 0 then selects the Unix socket `onion.socket` in the data directory.",
        TextFormat(rf"127\.0\.0\.1:(?:0|{_PORT})", "127.0.0.1:PORT"),
    )
    replica_mbit_per_s: int = _setting(
        "network.replica_mbit_per_s",
        0,
        "The bandwidth for sending replicas, and again for receiving those of other members, in Mbit/s. 0 means no "
        "limit. Votes, storage challenges, live sessions and downloads of your own recordings never wait for it.",
        _between(0, 100_000),
    )
    traffic_gb_per_month: int = _setting(
        "network.traffic_gb_per_month",
        0,
        "The limit on traffic with other nodes per calendar month, received and sent together, in gigabytes. "
        "0 means no limit. Near the limit the node accepts no more replicas. Your own recordings, consensus and "
        "responses to storage challenges never stop, so they can exceed it. Tor's overhead is not counted.",
        _GIGABYTES,
    )
    rpc: str = _setting(
        "network.rpc",
        "",
        'The local address of the Ethereum JSON-RPC server, such as "127.0.0.1:8545". If empty, it is disabled.',
        TextFormat(rf"|127\.0\.0\.1:{_PORT}", "127.0.0.1:PORT, or empty"),
    )
    rpc_reader: str = _setting(
        "network.rpc_reader",
        "",
        "The public key of a client that may use JSON-RPC through a separate onion service. "
        "Generate it on the client with `lucid-node keys client-auth`. If empty, there is no remote access.",
        _CLIENT_KEY,
    )
    rpc_origins: str = _setting(
        "network.rpc_origins",
        "",
        'The browser origins that may use JSON-RPC, such as "https://app.example chrome-extension://ID" for a wallet. '
        "If empty, none may.",
        TextFormat(rf"|{_ORIGIN}(?: {_ORIGIN})*", "origins such as https://app.example, separated by spaces, or empty"),
        separator=" ",
    )
    stripes: int = _setting(
        "network.stripes",
        3,
        "The number of storage nodes from which parts of one chunk are fetched in parallel, each over its own circuit.",
        _between(1, 4),
    )

    web_listen: str = _setting(
        "web.listen",
        "",
        'The address of the web UI and the HTTP API, such as "127.0.0.1:8080" or "unix:/run/lucid/web". If empty, '
        'both are disabled. `lucid-node init` sets it to "127.0.0.1:8080".',
        TextFormat(rf"|unix:/.+|127\.0\.0\.1:{_PORT}", "127.0.0.1:PORT, unix:/PATH, or empty"),
    )
    web_reader: str = _setting(
        "web.reader",
        "",
        "The public key of a client that may open the web UI through a separate onion service. "
        "Generate it on the client with `lucid-node keys client-auth`. If empty, there is no remote access.",
        _CLIENT_KEY,
    )

    tor_mode: str = _setting(
        "tor.mode",
        "managed",
        'Which tor to use. "managed" starts a private tor process. "system" uses the machine\'s tor through its '
        'control port. With "external" you run the onion service yourself, and the daemon uses no control port.',
        _one_of("managed", "system", "external"),
    )
    tor_control: str = _setting(
        "tor.control",
        "",
        'The control socket or port, such as "/run/tor/control" or "127.0.0.1:9051". Required in system mode.',
        _TOR_ENDPOINT,
    )
    tor_socks: str = _setting(
        "tor.socks",
        "",
        'The SOCKS socket or port, such as "127.0.0.1:9050". Required in external mode; '
        "system mode defaults to /run/tor/socks.",
        _TOR_ENDPOINT,
    )
    tor_onion: str = _setting(
        "tor.onion",
        "",
        'Your onion address and port, such as "ADDRESS.onion:4001". Required in external mode. Your torrc must '
        "forward it to network.listen, with `HiddenServicePort 4001 127.0.0.1:PORT` or `HiddenServicePort 4001 "
        "unix:HOME/onion.socket`. A tor of another account cannot open that socket: give it the port, or under the "
        "service `unix:/run/lucid-node-tor/4001.socket`.",
        TextFormat(rf"|[a-z2-7]{{56}}\.onion:{_PORT}", "ADDRESS.onion:PORT"),
    )
    tor_rotate_days: int = _setting(
        "tor.rotate_days",
        0,
        "In managed and system mode, the number of days after which the node moves to a new onion address. "
        "0 means never. The old address works for 14 more days, and the next rotation waits until then.",
        _between(0, 3650),
    )
    tor_several_circuits: bool = _setting(
        "tor.several_circuits",
        default=True,
        description="Carry a shared desktop over the fastest of several circuits, with spares for when it stalls. "
        "Either the owner or a guest who uses `connect` can turn this off, which shows fewer relays the session.",
    )
    tor_allow_outdated: bool = _setting(
        "tor.allow_outdated",
        default=False,
        description="Accept a tor older than 0.4.9.11 on a public network. A version before 0.4.9 may still be "
        "unable to connect, because the Tor network no longer supports it.",
    )
    tor_bridges: str = _setting(
        "tor.bridges",
        "",
        "In managed mode, the bridges to use where Tor is blocked. Copy them from bridges.torproject.org, "
        "one per line between ''' and '''. `lucid-node doctor` names any transport program that they need.",
        TextFormat(
            rf"|{_BRIDGE}(?:\n{_BRIDGE})*", "bridges such as `obfs4 ADDRESS:PORT FINGERPRINT cert=…`, one per line"
        ),
        parse=value_parsers.bridges,
        separator="\n",
    )
    tor_proxy: str = _setting(
        "tor.proxy",
        "",
        "In managed mode, the proxy through which tor connects where direct connections are blocked.",
        TextFormat(
            r"|(?:socks5|http)://(?:[A-Za-z0-9.-]+|\[[0-9a-fA-F:]+\]):\d{1,5}/?",
            "socks5://HOST:PORT or http://HOST:PORT",
        ),
    )

    tron_nodes: str = _setting(
        "tron.nodes",
        "",
        'For a network with payouts: two TRON nodes with different operators, such as "https://HOST '
        'http://ADDRESS.onion". They are queried through tor, unless they are on this machine, and a response is '
        "trusted only if they agree. Options follow a URL after commas: solidity=PORT and jsonrpc=PORT for "
        "java-tron's other ports, key-file=FILE or key=KEY for an API key, and rate=N for the most requests per "
        "second. If this is empty, the node reads its own pay from any that the network's author suggests. "
        "`lucid-node open --manual tron` explains what they must provide.",
        TextFormat(
            rf"|{_TRON_NODE}(?: {_TRON_NODE})*",
            "URLs such as https://HOST or https://HOST,rate=3, separated by spaces, or empty",
            is_secret=True,
        ),
        separator=" ",
    )

    payouts_partners: str = _setting(
        "payouts.partners",
        "",
        "Additional nodes with which payment batches are exchanged, besides those whose own accounts are signers. "
        "List the nodes that prepare batches or sign with a hardware key.",
        TextFormat("|[0-9a-fA-F]{64}(?: [0-9a-fA-F]{64})*", "node IDs of 64 hex digits, separated by spaces, or empty"),
        separator=" ",
    )

    wallet_pkcs11: str = _setting(
        "wallet.pkcs11",
        "",
        'The PKCS#11 library of a hardware token or security module, such as "/usr/lib/softhsm/libsofthsm2.so".',
        _FILE,
    )
    wallet_pin_file: str = _setting(
        "wallet.pin_file", "", "A file whose first line is the token's PIN. If empty, you are prompted for it.", _FILE
    )
    wallet_ledger: str = _setting(
        "wallet.ledger",
        "usb",
        "How to reach a Ledger: over USB, or at the address of its emulator.",
        TextFormat(rf"usb|127\.0\.0\.1:{_PORT}", '"usb" or 127.0.0.1:PORT'),
    )

    @property
    def retention_s(self) -> int:
        """The retention period of closed sessions in seconds, or 0 if they are kept indefinitely."""
        return _seconds(self.retention)

    def chain_blocks(self, slot_s: int, *, is_met_first: bool = False) -> int:
        """Return the number of blocks to keep, or 0 for all. `slot_s` is the time per block.

        A node that backs up the chain keeps all of it, because a network that has lost all its nodes restarts from the
        first block. A bootstrap node (`is_met_first`) also keeps all of it by default.
        """
        if self.backup_chain or (self.chain_keep == AUTO and is_met_first):
            return 0
        keep = _CHAIN_KEPT if self.chain_keep == AUTO else self.chain_keep
        return int(keep.partition("b")[0]) if "block" in keep else _seconds(keep) // slot_s


def _seconds(length: str) -> int:
    number, unit = re.match(r"(\d*) ?(.?)", length).groups()  # type: ignore[union-attr]
    return int(number or 0) * _DAYS.get(unit, 0) * DAY_S


SETTINGS: Final[Mapping[str, SettingSpec]] = {each.name: each.metadata["spec"] for each in fields(Config)}
"""The declaration of each setting, by its field name in `Config`."""
SECTIONS: Final[Mapping[str, Mapping[str, str]]] = {
    section: {spec.name: key for key, spec in SETTINGS.items() if spec.section == section}
    for section in dict.fromkeys(spec.section for spec in SETTINGS.values())
}
"""The field name of each setting, by its section and its name in the file."""
_REQUIRED_BY_TOR_MODE: Final[Mapping[str, tuple[str, ...]]] = {
    "system": ("tor_control",),
    "external": ("tor_socks", "tor_onion"),
}
READ_AT_EACH_USE: Final = frozenset(
    {key for section in ("record", "search", "backup", "alerts", "wallet") for key in SECTIONS[section].values()}
    - {"backup_chain"}
    | {"replicas_at", "owner_limits"}
)
"""The settings that take effect without a restart. The daemon reads all others when it starts."""


def needing_restart(running: Config, saved: Config) -> list[str]:
    """Return the field names of the changed settings that a running node cannot apply."""
    return [key for key in SETTINGS if key not in READ_AT_EACH_USE and getattr(running, key) != getattr(saved, key)]


def check_onion_services(config: Config) -> None:
    """Raise UsageError if the settings ask for an onion service that the daemon cannot publish."""
    if config.rpc_reader and (not config.rpc or config.tor_mode == "external"):
        raise UsageError(
            "network.rpc_reader publishes the JSON-RPC server as an onion service, "
            'which requires the tor control port: set network.rpc, and a tor.mode other than "external"'
        )
    if config.web_reader and (not config.web_listen or config.tor_mode == "external"):
        raise UsageError(
            "web.reader publishes the web UI as an onion service, which requires the tor control port: "
            'set web.listen, and a tor.mode other than "external"'
        )


def _advice_for_unknown(section: str, name: str) -> str:
    """Name the sections that have a setting, since people append it to the file, or else list this section's."""
    homes = [f"[{other}]" for other, names in SECTIONS.items() if name in names]
    return f"put {name} under {' or '.join(homes)}" if homes else f"{section} has {', '.join(SECTIONS[section])}"


def validate(file: Path, text: str, table: Mapping[str, Any]) -> Config:
    """Validate a parsed settings file. Raise one UsageError that lists every error with its line number."""
    errors = list[str]()
    values = dict[str, Any]()
    section_of = {spec.name: spec.section for spec in SETTINGS.values()}
    for section, settings in table.items():
        if section in section_of and not isinstance(settings, dict):
            errors.append(
                f"{_line_of(text, section)}{section} is outside any section: put it under [{section_of[section]}]"
            )
            continue
        if settings == {}:
            continue  # the template of a later release may have a section that this one lacks
        if section not in SECTIONS or not isinstance(settings, dict):
            line = _line_of(text, section)
            errors.append(f"{line}[{section}] is not a section; the sections are {', '.join(SECTIONS)}")
            continue
        for name, value in settings.items():
            if (key := SECTIONS[section].get(name)) is None:
                advice = _advice_for_unknown(section, name)
                errors.append(f"{_line_of(text, section, name)}{section}.{name} is not a setting; {advice}")
                continue
            try:
                values[key] = SETTINGS[key].read(value)
            except ArgumentTypeError as error:
                errors.append(f"{_line_of(text, section, name)}{section}.{name} {error}")
    mode = values.get("tor_mode", "")
    missing = [SETTINGS[key].name for key in _REQUIRED_BY_TOR_MODE.get(mode, ()) if not values.get(key)]
    errors += [f'tor.mode = "{mode}" needs tor.{name}' for name in missing]
    errors += [
        f'tor.{name} requires managed mode, but tor.mode is "{mode}": put {it} in the torrc of that tor'
        for name, it in (("bridges", "them"), ("proxy", "it"))
        if mode in _REQUIRED_BY_TOR_MODE and values.get(f"tor_{name}")
    ]
    if errors:
        raise UsageError(f"{file}: " + "; ".join(errors))
    return Config(**values)


def _line_of(text: str, *path: str) -> str:
    """Return the prefix "line N: " for the first line that names a section or a setting, or an empty string."""
    header = list[str]()
    for number, row in enumerate(text.splitlines(), 1):
        names = re.findall(r"[^\s\[\].\"']+", re.split(r"[=#]", row)[0])
        if row.lstrip().startswith("["):
            header, names = names, []
        if re.search(r"=\s*{", row):
            names += [name for name in path[1:] if name in row]
        if tuple(header + names)[: len(path)] == path:
            return f"line {number}: "
    return ""
