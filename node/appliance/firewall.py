"""nftables rules that block all traffic of the node's user except through Tor, and the unit that loads them.

The rules have their own table, so any other firewall is unaffected, and a packet that either drops is dropped. They
match on the user ID, which a process cannot change. They therefore require a dedicated user, with tor running as
another. A managed tor is a child of the daemon; in that case the rules allow TCP, which is all that tor uses, and still
block DNS.

Source: nft(8), meta and counter; Debian policy 9.2.2, for the user IDs of people.
"""

import pwd
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.alerts.findings import Finding
from node.appliance import service
from node.appliance.unit import FIREWALL, Reach, Service
from node.home.data_directory import Home
from pipeline import durable
from pipeline.system_packages import not_installed

TABLE: Final = "lucid_node"
NFT: Final = Path("/usr/sbin/nft")
RULES: Final = Path("/etc/lucid-node.nft")
UNIT: Final = service.UNIT.with_name(FIREWALL)
SHARED: Final = (0, 65534)
"""The user IDs of root and nobody."""
PEOPLE: Final = range(1000, 60_000)
"""The user IDs of people, who also use the network for other things."""

_REFUSED: Final = 853
"""The port of DNS over TLS and QUIC."""
_RULES: Final = """\
#!{nft} -f
# Generated and overwritten by `lucid-node service install`. The table is created first so that it can be deleted.
table inet {table}
delete table inet {table}
table inet {table} {{
    chain output {{
        type filter hook output priority filter; policy accept;
        meta skuid {uid} jump node
    }}
    chain node {{
        # Block DNS: the local resolver would forward the query outside Tor.
        meta l4proto {{ tcp, udp }} th dport {{ 53, {refused}, 5353 }} counter drop
        oifname "lo" return{tor}
        counter drop
    }}
}}
"""
_TOR: Final = """
        # The daemon's own tor connects to its relays.
        meta l4proto tcp return"""
_UNIT: Final = f"""\
# Written by `lucid-node service install`.
[Unit]
Description=Firewall of the Lucid node
# nftables.service flushes all tables when it starts.
After=nftables.service
PartOf=nftables.service
ReloadPropagatedFrom=nftables.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart={NFT} -f {RULES}
ExecReload={NFT} -f {RULES}
# Ignore the error if the table is already gone.
ExecStop=-{NFT} delete table inet {TABLE}
CapabilityBoundingSet=CAP_NET_ADMIN
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
RestrictAddressFamilies=AF_NETLINK
SystemCallArchitectures=native

[Install]
WantedBy=multi-user.target
"""


def rules(uid: int, reach: Reach) -> str:
    """Return the nft script. Loading it any number of times leaves one table."""
    tor = _TOR if reach is Reach.INTERNET else ""
    return _RULES.format(nft=NFT, table=TABLE, uid=uid, refused=_REFUSED, tor=tor)


def install_service(home: Home, user: str | None, passphrase: bytes | None) -> tuple[Service, str]:
    """Install and start the node's service behind its firewall. Also return why there is no firewall, if so."""
    made = service.describe_service(home, user, closed=passphrase is not None)
    obstacle = install(made, home.config().tor_bridges)
    service.install(made, passphrase)
    return made, obstacle


def install(made: Service, bridges: str = "") -> str:
    """Load the rules now and at every boot. Return a notice if no firewall is possible, else an empty string.

    Raises UnavailableError.
    """
    why = _obstacle(made, bridges)
    if why:
        uninstall()
        return f"No firewall was installed for the node: {why}."
    durable.replace(RULES, rules(pwd.getpwnam(made.user).pw_uid, made.reach).encode(), 0o644)
    durable.replace(UNIT, _UNIT.encode(), 0o644)
    service.run("systemctl", "daemon-reload")
    service.run("systemctl", "enable", FIREWALL)
    service.run("systemctl", "restart", FIREWALL)
    return ""


def _obstacle(made: Service, bridges: str) -> str:
    """Return why this node cannot have a firewall, or an empty string."""
    uid = pwd.getpwnam(made.user).pw_uid
    if uid in SHARED or uid in PEOPLE:
        return f"{made.user} is also used for other things on this machine, and the firewall needs a dedicated user"
    if blocked := blocked_bridges(made.reach, bridges):
        return f"its bridges ({blocked}) need the system's DNS resolver"
    return "" if NFT.exists() else f"{not_installed('nftables', 'nftables')}, then repeat this command"


def blocked_bridges(reach: Reach, bridges: str) -> str:
    """Return the names of the transports that the firewall would stop, or an empty string."""
    asking = {"meek_lite", "snowflake", "webtunnel"} & {line.partition(" ")[0] for line in bridges.splitlines()}
    return ", ".join(sorted(asking)) if reach is Reach.INTERNET else ""


def uninstall() -> None:
    """Remove the rules and their unit, if they are installed."""
    if UNIT.exists():
        service.run("systemctl", "disable", "--now", FIREWALL)
        durable.remove(UNIT)
        service.run("systemctl", "daemon-reload")
    durable.remove(RULES)


def check_loaded(home: Home) -> Iterator[Finding]:
    """Check that installed rules are loaded, by sending to a local port that they block for the node's user."""
    if not UNIT.exists() or service.served_home() != home.path:
        return
    try:
        if {name for _, name in socket.if_nameindex()} == {"lo"}:
            return  # called by the web UI of a service that has no network at all
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as tried:
            tried.sendto(b"", ("127.0.0.1", _REFUSED))
    except OSError:
        return
    remedy = f"load it with `systemctl restart {FIREWALL}`, and find the cause with `journalctl -u {FIREWALL}`"
    yield Finding("firewall.absent", f"the firewall that restricts the node's user to Tor is not loaded: {remedy}")
