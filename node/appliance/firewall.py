"""The firewall of a node: nftables rules that let nothing of its user out but by tor, and the unit that loads them.

The rules have a table of their own, so a machine's other firewall stays as it is, and what either of them drops is dropped.
They go by the user, which a process cannot change: so they are for a user that the node has to itself, and the tor that goes out
is another's. A managed tor is a child of the daemon; there they leave TCP alone, which is all that tor speaks, and no name is
ever asked for. Source: nft(8), meta and counter; Debian policy 9.2.2, which users are people.
"""

import pwd
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.alerts.findings import Finding
from node.appliance import service
from node.appliance.unit import FIREWALL, Reach, Service
from node.config import Home
from pipeline import durable

TABLE: Final = "lucid_node"
NFT: Final = Path("/usr/sbin/nft")
RULES: Final = Path("/etc/lucid-node.nft")
UNIT: Final = service.UNIT.with_name(FIREWALL)
SHARED: Final = (0, 65534)
"""root and nobody."""
PEOPLE: Final = range(1000, 60_000)
"""Numbers of those who log in and do other things as well."""

_REFUSED: Final = 853
"""DNS over TLS and QUIC."""
_RULES: Final = """\
#!{nft} -f
# Written by `lucid-node service install`, which writes it anew. The table is made first, so that there is one to delete.
table inet {table}
delete table inet {table}
table inet {table} {{
    chain output {{
        type filter hook output priority filter; policy accept;
        meta skuid {uid} jump node
    }}
    chain node {{
        # The machine's resolver would ask outside for a name.
        meta l4proto {{ tcp, udp }} th dport {{ 53, {refused}, 5353 }} counter drop
        oifname "lo" return{tor}
        counter drop
    }}
}}
"""
_TOR: Final = """
        # The daemon's own tor, which goes to its relays.
        meta l4proto tcp return"""
_UNIT: Final = f"""\
# Written by `lucid-node service install`.
[Unit]
Description=Firewall of the Lucid node
# It empties all tables when it starts.
After=nftables.service
PartOf=nftables.service
ReloadPropagatedFrom=nftables.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart={NFT} -f {RULES}
ExecReload={NFT} -f {RULES}
# One that is gone already is no failure.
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
    """What nft reads; the same text any number of times leaves one table."""
    tor = _TOR if reach is Reach.INTERNET else ""
    return _RULES.format(nft=NFT, table=TABLE, uid=uid, refused=_REFUSED, tor=tor)


def install(made: Service, bridges: str = "") -> str:
    """Load the rules now and on each boot; why there are none, or nothing. Raises Unavailable."""
    why = _needless(made, bridges)
    if why:
        uninstall()
        return f"No firewall binds the node: {why}."
    durable.replace(RULES, rules(pwd.getpwnam(made.user).pw_uid, made.reach).encode(), 0o644)
    durable.replace(UNIT, _UNIT.encode(), 0o644)
    service.run("systemctl", "daemon-reload")
    service.run("systemctl", "enable", FIREWALL)
    service.run("systemctl", "restart", FIREWALL)
    return ""


def _needless(made: Service, bridges: str) -> str:
    """Why this node can have none, or nothing."""
    uid = pwd.getpwnam(made.user).pw_uid
    if uid in SHARED or uid in PEOPLE:
        return f"{made.user} does other things on this machine, too; a user of the node's own would have one"
    asking = {"meek_lite", "snowflake", "webtunnel"} & {line.partition(" ")[0] for line in bridges.splitlines()}
    if made.reach is Reach.INTERNET and asking:
        return f"its bridges ({', '.join(sorted(asking))}) have to ask the machine's resolver"
    return "" if NFT.exists() else "nftables is not installed; apt-get install nftables, then this again"


def uninstall() -> None:
    """Take the rules out, and what loads them; nothing where there are none."""
    if UNIT.exists():
        service.run("systemctl", "disable", "--now", FIREWALL)
        UNIT.unlink()
        service.run("systemctl", "daemon-reload")
    RULES.unlink(missing_ok=True)


def loaded(home: Home) -> Iterator[Finding]:
    """Whether the rules hold, where they were installed; the kernel refuses the node's user a port of this machine then."""
    if not UNIT.exists() or service.served_home() != home.path:
        return
    try:
        if {name for _, name in socket.if_nameindex()} == {"lo"}:
            return  # a service without a network, which asks this for its page
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as tried:
            tried.sendto(b"", ("127.0.0.1", _REFUSED))
    except OSError:
        return
    mend = f"`systemctl restart {FIREWALL}` loads it, and `journalctl -u {FIREWALL}` shows why it was not"
    yield Finding("firewall.absent", f"the firewall that keeps the node's user behind tor is not loaded: {mend}")
