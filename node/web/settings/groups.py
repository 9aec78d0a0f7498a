"""The settings as the pages present them: grouped by the task that they belong to, and with hints."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from node.home.settings import SECTIONS, SETTINGS
from node.web.pages.i18n import translatable as _

GENERAL: Final = "/settings"
ADVANCED: Final = "/settings/advanced"


class SettingGroup(NamedTuple):
    """The settings of one form. `keys` are fields of `Config`."""

    title: str
    page: str
    keys: tuple[str, ...]
    needs_network: bool = False


_COMMON: Final = {
    "recording": SettingGroup(_("Recording"), GENERAL, ("sound", "fps", "audit", "titles", "timestamps")),
    "keeping": SettingGroup(_("Keeping recordings"), GENERAL, ("retention", "quota_gb")),
    "search": SettingGroup(_("Search"), GENERAL, ("search_index", "search_languages")),
    "reaching-tor": SettingGroup(
        _("Connecting through Tor"), GENERAL, ("tor_bridges", "tor_proxy", "tor_several_circuits")
    ),
    "contributing": SettingGroup(
        _("Storing for other members"),
        GENERAL,
        ("replicas_gb", "replicas_at", "traffic_gb_per_month", "replica_mbit_per_s", "admitted_only"),
        needs_network=True,
    ),
    "owners": SettingGroup(_("Stored for others"), ADVANCED, ("owner_limits",), needs_network=True),
    "snapshots": SettingGroup(
        _("How long backups are kept"), "/backups", ("backup_days", "backup_weeks", "backup_months")
    ),
    "alerts": SettingGroup(_("Where alerts go"), "/settings/alerts", tuple(SECTIONS["alerts"].values())),
}


def _rest(section: str, title: str, page: str = ADVANCED, *, needs_network: bool = False) -> SettingGroup:
    common = {key for group in _COMMON.values() for key in group.keys}
    return SettingGroup(
        title, page, tuple(key for key in SECTIONS[section].values() if key not in common), needs_network
    )


GROUPS: Final[Mapping[str, SettingGroup]] = {
    **_COMMON,
    "more-record": _rest("record", _("Encoder and timestamp authorities")),
    "more-store": _rest("store", _("External storage")),
    "more-backup": _rest("backup", _("Advanced"), "/backups"),
    "more-web": _rest("web", _("Web UI and remote access")),
    "more-tor": _rest("tor", _("Which tor to use")),
    "more-network": _rest("network", _("Connections to other nodes")),
    "more-chain": _rest("chain", _("Chain"), needs_network=True),
    "more-tron": _rest("tron", "TRON", needs_network=True),
    "more-payouts": _rest("payouts", _("Payouts"), needs_network=True),
    "more-wallet": _rest("wallet", _("Hardware keys"), needs_network=True),
}
"""The groups by the value of their form's field `section`."""

HINTS: Final[Mapping[str, str]] = {
    "fps": _("More frames are smoother, and need more disk space."),
    "audit": _("It lists when keys were pressed and which program was in front, but never what was typed."),
    "titles": _("Titles can reveal what people typed."),
    "sound": _("Sound reveals more about the people at this computer."),
    "timestamps": _("They prove when a recording was made. The requests leave Tor through an exit."),
    "quota_gb": _("0 means no limit."),
    "replicas_gb": _("0 offers none. Only 8,192 replicas earn credit, about 21 GB of office recordings."),
    "replicas_at": _("An existing folder, such as /mnt/usb/lucid. The data is moved there. Empty: the data directory."),
    "admitted_only": _("Existing copies are moved to them."),
    "retention": _(
        "For example 90 days or 7 years. Deleting is permanent, and spares sessions on legal hold. Empty means never."
    ),
    "search_index": _("The index is encrypted, and can contain anything that was typed in view."),
    "search_languages": _(
        "With auto, English and the language of this computer. Or name languages by their codes, such as eng deu."
    ),
    "backup_days": _("One for each of the last days."),
    "backup_weeks": _("One for each of the last weeks."),
    "backup_months": _("One for each of the last months."),
    "alerts_file": _("A full path that ends in .jsonl or .log."),
    "alerts_webhook": _("For example a topic of ntfy. It is reached through Tor, and can read your alerts."),
    "alerts_format": _("Choose plain text for your own ntfy server."),
    "alerts_desktop": _("They can appear in a recording or a shared screen."),
    "alerts_report": _("It sums up sessions, backups and problems."),
    "traffic_gb_per_month": _("0 means no limit. Your own recordings can exceed it."),
    "replica_mbit_per_s": _("0 means no limit. Live sessions are never limited."),
    "tor_several_circuits": _("Sharing feels faster, but more Tor relays see that there is a session."),
    "tor_bridges": _("Needed only where Tor is blocked. Copy them from bridges.torproject.org, one per line."),
    "tor_proxy": _("Needed only where the network allows no direct connections. Example: http://proxy.example:3128"),
}
"""The explanations of the common settings. An advanced one shows its description from the reference, in English."""

CAUTIONS: Final[Mapping[str, str]] = {
    "store_chunks_to": _("Recordings that were already moved do not follow to a new destination."),
    "store_at": _("Change this with `lucid-node store move --to URL`, which also moves the records."),
    "transport": _("Loopback does not use Tor. It is only for test networks on this computer."),
    "rpc": _("Every user of this computer can reach this port."),
    **dict.fromkeys(("rpc_reader", "web_reader"), _("Whoever has the matching secret can connect from anywhere.")),
    "web_listen": _("The web UI moves to the new address when the node restarts."),
    **dict.fromkeys(("tor_mode", "tor_control", "tor_socks"), _("All traffic is entrusted to the tor that you name.")),
    "tor_allow_outdated": _("An outdated tor has known faults that can reveal where this node is."),
    "wallet_pkcs11": _("The library runs with access to your keys. Only a file that root installed is accepted here."),
}

CHOICES: Final[Mapping[str, Mapping[str, str]]] = {
    "sound": {"off": _("No sound"), "desktop": _("The computer's sound"), "mic": _("Microphone")},
    "alerts_format": {
        "auto": _("Depending on the address"),
        "text": _("Plain text"),
        "alertmanager": _("JSON for Alertmanager"),
    },
    "timestamps": {"ask": _("Not decided yet"), "on": _("Request them"), "off": _("Do not request them")},
}
_LABEL_OF_PATH: Final = {spec.path: spec.label for spec in SETTINGS.values()}


def label_of(path: str) -> str:
    """Return the label of the setting SECTION.NAME, or that name if this version has no such setting."""
    return _LABEL_OF_PATH.get(path, path)


def group_of(section: str) -> SettingGroup | None:
    """Return a form's group. A whole section of config.toml is one too, for programs that send the form."""
    whole = SettingGroup("", GENERAL, tuple(SECTIONS[section].values())) if section in SECTIONS else None
    return GROUPS.get(section, whole)
