"""The settings in config.toml.

Each setting is declared once, as a field of `Config`. Its validation, its field in the web UI, the config.toml template
and the configuration reference are derived from that declaration.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Final

from consensus.time_units import DAY_S
from node.exits import UsageError
from node.home.setting_spec import SettingSpec, TextFormat, setting
from node.text import value_parsers

AUTO: Final = "auto"
INITIAL_SETTINGS: Final = {"web_listen": "127.0.0.1:8080"}
"""The settings that a new data directory starts with, so that its web UI is enabled."""
_CHAIN_KEPT: Final = "2 years"
"""The chain history that a node keeps by default unless it is a bootstrap node: about 6 GB."""
_DAYS: Final = {"d": 1, "w": 7, "y": 366}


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

    fps: int = setting(
        "record.fps",
        "Frames per second",
        15,
        "Frames per second of a screen recording. If this is not set, `share` uses 25.",
        _between(1, 60),
        parse=value_parsers.fps,
    )
    encoder: str = setting(
        "record.encoder",
        "Video encoder",
        AUTO,
        'The FFmpeg H.264 encoder. "auto" uses the first one that works on this machine.',
    )
    audit: bool = setting(
        "record.audit",
        "Keep an activity list",
        default=True,
        description=(
            "Record an audit trail of key classes, focus changes and clipboard owners. "
            "It never contains the typed text."
        ),
    )
    titles: bool = setting(
        "record.titles",
        "Include window titles in the activity list",
        default=False,
        description="Include window titles in the audit trail. Titles can reveal text that was typed.",
    )
    sound: str = setting(
        "record.sound",
        "Sound",
        "off",
        'The sound to record: "desktop" is the audio output, and "mic" is the microphone.',
        _one_of("off", "desktop", "mic"),
    )
    timestamps: str = setting(
        "record.timestamps",
        "Independent timestamps",
        "ask",
        "Whether recordings get RFC 3161 timestamps. The requests leave Tor by an exit. "
        'With "ask", nothing is sent until you have agreed at a terminal.',
        _one_of("ask", "on", "off"),
    )
    timestamp_authorities: str = setting(
        "record.timestamp_authorities",
        "Timestamp authorities",
        "http://timestamp.digicert.com http://timestamp.sectigo.com",
        "The timestamp authorities. Each is asked for every timestamp, through tor unless it is on this machine.",
        TextFormat(rf"{_HTTP_URL}(?: {_HTTP_URL})*", "URLs such as http://HOST/PATH, separated by spaces"),
        separator=" ",
    )
    timestamp_roots: str = setting(
        "record.timestamp_roots",
        "File with trusted certificates",
        "",
        "A PEM or DER file with the certificates of authorities that you chose. A response is stored only if it leads "
        "to one of these or to a root that Lucid pins.",
        _FILE,
    )

    quota_gb: int = setting(
        "store.quota_gb",
        "Disk space for your recordings, in GB",
        0,
        "The disk quota for your own sealed chunks, in gigabytes (10^9 bytes). 0 means no limit.",
        _GIGABYTES,
        parse=value_parsers.quota,
    )
    replicas_gb: int = setting(
        "store.replicas_gb",
        "Disk space for other members, in GB",
        0,
        "The disk space offered for other nodes' chunks, in gigabytes. 0 offers none. "
        "Only 8,192 replicas earn credit, about 21 GB of office recordings.",
        _GIGABYTES,
        parse=value_parsers.quota,
    )
    replicas_at: str = setting(
        "store.replicas_at",
        "Folder for other members' data",
        "",
        "The existing directory in which other nodes' chunks are kept. When it changes, the node moves them there. "
        "If empty, they are kept in the data directory.",
        TextFormat("|/.+", "an absolute directory path, or empty"),
    )
    owner_limits: str = setting(
        "store.owner_limits",
        "Limits for single owners",
        "",
        "The most bytes that you store for certain owners, where 0 refuses the owner. "
        "`lucid-node store limit OWNER SIZE` edits this list.",
        TextFormat(rf"|{_OWNER_LIMIT}(?: {_OWNER_LIMIT})*", "entries NODE_ID=BYTES, separated by spaces, or empty"),
        separator=" ",
    )
    admitted_only: bool = setting(
        "store.admitted_only",
        "Give your recordings only to admitted members",
        default=False,
        description=(
            "Store replicas of your recordings only on members that the voters have admitted. "
            "Existing replicas are moved to them."
        ),
    )
    retention: str = setting(
        "store.retention",
        "Delete recordings automatically after",
        "",
        "How long closed sessions are kept. Each deletion is announced a day in advance, "
        "and sessions on legal hold are kept. If empty, sessions are kept until you delete them.",
        TextFormat(_LENGTH, f"{_LENGTHS}, or empty"),
    )
    store_at: str = setting(
        "store.at",
        "MongoDB cluster for the records",
        "",
        "The MongoDB cluster that stores the records, as set by `lucid-node store move`. If empty, "
        "they are stored in the data directory.",
        TextFormat("|mongodb://[^\\s]+", "mongodb://127.0.0.1:PORT/DATABASE, or empty"),
    )
    store_password_file: str = setting(
        "store.password_file",
        "File with the cluster's password",
        "",
        "A file whose first line is the password of the user in store.at.",
        _FILE,
    )
    store_chunks_to: str = setting(
        "store.chunks_to",
        "Move old recordings to",
        "",
        "The directory or S3 bucket to which the oldest recordings are moved when the local ones exceed "
        "store.chunks_here_gb. It is written like backup.to.",
        _DESTINATION,
    )
    store_chunks_keys_file: str = setting(
        "store.chunks_keys_file",
        "File with that storage's credentials",
        "",
        "The credentials for store.chunks_to, as in backup.keys_file.",
        _FILE,
    )
    store_chunks_region: str = setting(
        "store.chunks_region",
        "Region of that storage",
        "",
        "The region of store.chunks_to, as in backup.region.",
        _REGION,
    )
    store_chunks_addressing: str = setting(
        "store.chunks_addressing",
        "Addressing style of that storage",
        AUTO,
        "The addressing style of store.chunks_to, as in backup.addressing.",
        _ADDRESSING,
    )
    store_chunks_here_gb: int = setting(
        "store.chunks_here_gb",
        "Recordings that stay on this disk, in GB",
        100,
        "The gigabytes of recordings that stay on the local disk when store.chunks_to is set.",
        _GIGABYTES,
    )

    search_index: bool = setting(
        "search.index",
        "Find guests and text that was on screen",
        default=False,
        description=(
            "Index closed sessions, so that a search also finds guests, files, applications and text that was on "
            "screen. The index can contain anything that was typed in view. It is encrypted, and is removed when you "
            "turn this off."
        ),
    )
    search_languages: str = setting(
        "search.languages",
        "Languages of the text on screen",
        AUTO,
        "The languages of on-screen text. Each needs its package, such as tesseract-ocr-deu, and slows indexing down. "
        '"auto" is English and the installed languages of the locale. Adding a language indexes all sessions again.',
        TextFormat("[a-z_]{3,20}(?: [a-z_]{3,20})*", '"auto", or language codes of Tesseract, such as "eng deu"'),
        separator=" ",
    )

    chain_keep: str = setting(
        "chain.keep",
        "Chain history to keep",
        AUTO,
        'How much chain history this node keeps. If empty, it keeps all blocks and all past account states. "auto" '
        "keeps two years, or all blocks on a bootstrap node that the network file lists. "
        "The proofs of your own sessions and earnings are always kept.",
        TextFormat(
            rf"{AUTO}|{_LENGTH}|[1-9]\d{{0,8}} ?blocks?",
            f'"auto", {_LENGTHS}, a count such as "500000 blocks", or empty',
        ),
    )
    chain_replay_max: int = setting(
        "chain.replay_max",
        "Most blocks to replay",
        5_000,
        "A node that is more than this many blocks behind fetches a checkpoint from its peers instead of replaying "
        "them. With 0 it always replays. A node that keeps all blocks fetches one only if it cannot replay.",
        _between(0, 1_000_000_000),
    )

    backup_to: str = setting(
        "backup.to",
        "Destination",
        "",
        'The destination of automatic backups: a directory such as "/media/disk/lucid", or '
        'an S3 bucket such as "http://ADDRESS.onion/BUCKET" or "https://HOST/BUCKET", which is reached through tor. '
        "If empty, there are no automatic backups.",
        _DESTINATION,
    )
    backup_keys_file: str = setting(
        "backup.keys_file",
        "File with the bucket's credentials",
        "",
        "A file with the bucket's access key on the first line and its secret key on the second.",
        _FILE,
    )
    backup_region: str = setting(
        "backup.region",
        "Region of the bucket",
        "",
        "The bucket's region. If empty, it is taken from the URL or from the server's response.",
        _REGION,
    )
    backup_addressing: str = setting(
        "backup.addressing",
        "Addressing style of the bucket",
        AUTO,
        'The addressing style: "virtual" sends requests to BUCKET.HOST, "path" to HOST/BUCKET, '
        'and "auto" uses the URL as it is written.',
        _ADDRESSING,
    )
    backup_chunks: bool = setting(
        "backup.chunks",
        "Include the recordings",
        default=True,
        description=(
            "Back up the recordings, not only their records. If this is not set, a node in a network "
            "leaves them out only at a destination whose backups have never had them."
        ),
    )
    backup_chain: bool = setting(
        "backup.chain",
        "Include the network's chain",
        default=False,
        description=(
            "Back up the network's chain, in case all its other nodes are lost. The node then keeps the whole chain, "
            "regardless of chain.keep."
        ),
    )
    backup_append_only: bool = setting(
        "backup.append_only",
        "Never delete anything at the destination",
        default=False,
        description="Never delete anything at the destination, for credentials that may write but not delete.",
    )
    backup_days: int = setting(
        "backup.days", "Daily backups to keep", 7, "The number of daily snapshots to keep.", _between(0, 3650)
    )
    backup_weeks: int = setting(
        "backup.weeks", "Weekly backups to keep", 4, "The number of weekly snapshots to keep.", _between(0, 520)
    )
    backup_months: int = setting(
        "backup.months", "Monthly backups to keep", 12, "The number of monthly snapshots to keep.", _between(0, 1200)
    )
    backup_check_mb_per_day: int = setting(
        "backup.check_mb_per_day",
        "Daily download for checking a bucket, in MB",
        100,
        "The megabytes that the daily check downloads from each bucket, on average. After finding damage it reads up "
        "to ten times as much. 0 turns the daily check of buckets off.",
        _between(0, 1_000_000),
    )

    alerts_file: str = setting(
        "alerts.file",
        "Write alerts to a file",
        "",
        'A file to which each alert is appended as one line of JSON, such as "/var/log/lucid-alerts.jsonl".',
        _FILE,
    )
    alerts_webhook: str = setting(
        "alerts.webhook",
        "Send alerts to a web address",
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
    alerts_format: str = setting(
        "alerts.format",
        "Format for the web address",
        AUTO,
        'What the webhook receives: "text" for a push service such as ntfy, or "alertmanager" for the JSON of '
        'Prometheus Alertmanager, which includes the node ID. "auto" means text for https:// and JSON for http://.',
        _one_of(AUTO, "text", "alertmanager"),
    )
    alerts_desktop: bool = setting(
        "alerts.desktop",
        "Show alerts on the desktop",
        default=True,
        description="Show alerts as notifications on this user's desktop.",
    )
    alerts_report: bool = setting(
        "alerts.report",
        "Send a weekly report too",
        default=False,
        description="Also send the output of `lucid-node report` to the file and the webhook every week.",
    )

    transport: str = setting(
        "network.transport",
        "Transport",
        AUTO,
        'How this node connects to others. "auto" follows the network file, and "loopback" is for devnets.',
        _one_of(AUTO, "tor", "loopback"),
    )
    listen: str = setting(
        "network.listen",
        "Address for other nodes",
        "127.0.0.1:0",
        "With the loopback transport, the address on which the daemon accepts other nodes; port 0 selects a free "
        'port. Over Tor it is used only if tor.mode is "external", as the target of your onion service; '
        "port 0 then selects the Unix socket `onion.socket` in the data directory.",
        TextFormat(rf"127\.0\.0\.1:(?:0|{_PORT})", "127.0.0.1:PORT"),
    )
    replica_mbit_per_s: int = setting(
        "network.replica_mbit_per_s",
        "Bandwidth for copies of recordings, in Mbit/s",
        0,
        "The bandwidth for sending replicas, and again for receiving those of other members, in Mbit/s. 0 means no "
        "limit. Votes, storage challenges, live sessions and downloads of your own recordings never wait for it.",
        _between(0, 100_000),
    )
    traffic_gb_per_month: int = setting(
        "network.traffic_gb_per_month",
        "Traffic limit per month, in GB",
        0,
        "The limit on traffic with other nodes per calendar month, received and sent together, in gigabytes. "
        "0 means no limit. Near the limit the node accepts no more replicas. Your own recordings, consensus and "
        "responses to storage challenges never stop, so they can exceed it. Tor's overhead is not counted.",
        _GIGABYTES,
    )
    rpc: str = setting(
        "network.rpc",
        "Address of the JSON-RPC server",
        "",
        'The local address of the Ethereum JSON-RPC server, such as "127.0.0.1:8545". If empty, it is disabled.',
        TextFormat(rf"|127\.0\.0\.1:{_PORT}", "127.0.0.1:PORT, or empty"),
    )
    rpc_reader: str = setting(
        "network.rpc_reader",
        "Public key for remote JSON-RPC",
        "",
        "The public key of a client that may use JSON-RPC through a separate onion service. "
        "Generate it on the client with `lucid-node keys client-auth`. If empty, there is no remote access.",
        _CLIENT_KEY,
    )
    rpc_origins: str = setting(
        "network.rpc_origins",
        "Web sites that may use JSON-RPC",
        "",
        'The browser origins that may use JSON-RPC, such as "https://app.example chrome-extension://ID" for a wallet. '
        "If empty, none may.",
        TextFormat(rf"|{_ORIGIN}(?: {_ORIGIN})*", "origins such as https://app.example, separated by spaces, or empty"),
        separator=" ",
    )
    stripes: int = setting(
        "network.stripes",
        "Parallel downloads",
        3,
        "The number of storage nodes from which parts of one chunk are fetched in parallel, each over its own circuit.",
        _between(1, 4),
    )

    web_listen: str = setting(
        "web.listen",
        "Address of the web UI",
        "",
        'The address of the web UI and the HTTP API, such as "127.0.0.1:8080" or "unix:/run/lucid/web". If empty, '
        'both are disabled. `lucid-node init` sets it to "127.0.0.1:8080".',
        TextFormat(rf"|unix:/.+|127\.0\.0\.1:{_PORT}", "127.0.0.1:PORT, unix:/PATH, or empty"),
    )
    web_reader: str = setting(
        "web.reader",
        "Public key for remote access",
        "",
        "The public key of a client that may open the web UI through a separate onion service. "
        "Generate it on the client with `lucid-node keys client-auth`. If empty, there is no remote access.",
        _CLIENT_KEY,
    )

    tor_mode: str = setting(
        "tor.mode",
        "Which tor",
        "managed",
        'Which tor to use. "managed" starts a private tor process. "system" uses the machine\'s tor through its '
        'control port. With "external" you run the onion service yourself, and the daemon uses no control port.',
        _one_of("managed", "system", "external"),
    )
    tor_control: str = setting(
        "tor.control",
        "Control socket or port",
        "",
        'The control socket or port, such as "/run/tor/control" or "127.0.0.1:9051". Required in system mode.',
        _TOR_ENDPOINT,
    )
    tor_socks: str = setting(
        "tor.socks",
        "SOCKS socket or port",
        "",
        'The SOCKS socket or port, such as "127.0.0.1:9050". Required in external mode; '
        "system mode defaults to /run/tor/socks.",
        _TOR_ENDPOINT,
    )
    tor_onion: str = setting(
        "tor.onion",
        "Your onion address",
        "",
        'Your onion address and port, such as "ADDRESS.onion:4001". Required in external mode. Your torrc must '
        "forward it to network.listen, with `HiddenServicePort 4001 127.0.0.1:PORT` or `HiddenServicePort 4001 "
        "unix:HOME/onion.socket`. A tor of another account cannot open that socket: give it the port, or under the "
        "service `unix:/run/lucid-node-tor/4001.socket`.",
        TextFormat(rf"|[a-z2-7]{{56}}\.onion:{_PORT}", "ADDRESS.onion:PORT"),
    )
    tor_rotate_days: int = setting(
        "tor.rotate_days",
        "Days until a new onion address",
        0,
        "In managed and system mode, the number of days after which the node moves to a new onion address. "
        "0 means never. The old address works for 14 more days, and the next rotation waits until then.",
        _between(0, 3650),
    )
    tor_several_circuits: bool = setting(
        "tor.several_circuits",
        "Use the fastest of several routes",
        default=True,
        description="Carry a shared desktop over the fastest of several circuits, with spares for when it stalls. "
        "Either the owner or a guest who uses `connect` can turn this off, which shows fewer relays the session.",
    )
    tor_allow_outdated: bool = setting(
        "tor.allow_outdated",
        "Accept an outdated tor",
        default=False,
        description="Accept a tor older than 0.4.9.11 on a public network. A version before 0.4.9 may still be "
        "unable to connect, because the Tor network no longer supports it.",
    )
    tor_bridges: str = setting(
        "tor.bridges",
        "Bridges",
        "",
        "In managed mode, the bridges to use where Tor is blocked. Copy them from bridges.torproject.org, "
        "one per line between ''' and '''. `lucid-node doctor` names any transport program that they need.",
        TextFormat(
            rf"|{_BRIDGE}(?:\n{_BRIDGE})*", "bridges such as `obfs4 ADDRESS:PORT FINGERPRINT cert=…`, one per line"
        ),
        parse=value_parsers.bridges,
        separator="\n",
    )
    tor_proxy: str = setting(
        "tor.proxy",
        "Proxy",
        "",
        "In managed mode, the proxy through which tor connects where direct connections are blocked.",
        TextFormat(
            r"|(?:socks5|http)://(?:[A-Za-z0-9.-]+|\[[0-9a-fA-F:]+\]):\d{1,5}/?",
            "socks5://HOST:PORT or http://HOST:PORT",
        ),
    )

    tron_nodes: str = setting(
        "tron.nodes",
        "TRON nodes",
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

    payouts_partners: str = setting(
        "payouts.partners",
        "Further nodes that exchange payments",
        "",
        "Additional nodes with which payment batches are exchanged, besides those whose own accounts are signers. "
        "List the nodes that prepare batches or sign with a hardware key.",
        TextFormat("|[0-9a-fA-F]{64}(?: [0-9a-fA-F]{64})*", "node IDs of 64 hex digits, separated by spaces, or empty"),
        separator=" ",
    )

    wallet_pkcs11: str = setting(
        "wallet.pkcs11",
        "Library of the hardware token",
        "",
        'The PKCS#11 library of a hardware token or security module, such as "/usr/lib/softhsm/libsofthsm2.so".',
        _FILE,
    )
    wallet_pin_file: str = setting(
        "wallet.pin_file",
        "File with the token's PIN",
        "",
        "A file whose first line is the token's PIN. If empty, you are prompted for it.",
        _FILE,
    )
    wallet_ledger: str = setting(
        "wallet.ledger",
        "Connection to the Ledger",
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
