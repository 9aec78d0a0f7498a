"""The section of the manual for each command, page of the web UI and finding.

A section is a page below docs/ with the anchor of a heading. tests/test_manual_links.py checks that each exists.
"""

from collections.abc import Mapping
from typing import Final

START: Final = "README.md"


def _by_name(names_by_section: Mapping[str, str]) -> Mapping[str, str]:
    return {name: section for section, names in names_by_section.items() for name in names.split(", ")}


COMMANDS: Final = _by_name(
    {
        "guide/01-install.md": "open, init, quit, completion",
        "guide/12-troubleshoot.md": "status, doctor",
        "reference/recording.md": "record, pause, resume, timestamps, verify, extract, export",
        "reference/sharing.md": "share, connect, shares, grants, name, policy",
        "reference/access.md": "access, machines",
        "guide/04-find-and-watch.md": "sessions, label, note",
        "reference/search.md": "search",
        "reference/recovery.md": "recover, restore, scrub",
        "guide/13-archive.md": "archive, import",
        "reference/storage.md": "hold, delete, store",
        "reference/keys.md": "keys, pair",
        "reference/backups.md": "backup",
        "reference/network.md": "network",
        "reference/service.md": "run, service",
        "reference/web.md": "web",
        "reference/admin-log.md": "log",
        "reference/alerts.md": "alerts, report, metrics",
        "reference/updates.md": "update, release",
        "reference/tor.md": "onion",
        "reference/checkpoints.md": "checkpoint",
        "reference/volunteer.md": "leave, earnings, explain, pool, account",
        "reference/payouts.md": "wallet, withdraw, payroll, payout, sandbox",
        "reference/treasury.md": "treasury",
        "reference/network-upgrades.md": "governance",
        "reference/install.md": "install-tor, image",
        "reference/devnet.md": "devnet",
    }
)
"""A subcommand that is not listed has the section of its command."""
PAGES: Final = _by_name(
    {
        "reference/web.md": "/",
        "guide/04-find-and-watch.md": "/sessions, /search, /play, /selection",
        "reference/backups.md": "/backups",
        "reference/keys.md": "/keys",
    }
)
"""A page that is not listed has the section of the page above it."""
FINDINGS: Final = _by_name(
    {
        "reference/install.md": "display, encoder, library, package, pipewire, portal, python, setpriv, tesseract",
        "reference/recovery.md": "file, home, part, upkeep, work, redo, store, sessions, log, lease",
        "reference/keys.md": "drill, vault, devices, locked",
        "reference/backups.md": "backup, uncopied",
        "guide/13-archive.md": "delivery, source",
        "reference/storage.md": "hold, retention, disk, quota",
        "reference/volunteer.md": "replicas, traffic, witness, leaving, pool",
        "reference/network.md": "chain, directory, identity, network, peers, clock",
        "reference/voters.md": "finality, admission, excluded",
        "reference/network-upgrades.md": "upgrade, proposal, revision",
        "reference/tor.md": "firewall, leak, tor, online",
        "reference/service.md": "daemon, node, service, unattended, unchecked",
        "reference/access.md": "access",
        "reference/payouts.md": "payouts",
        "reference/treasury.md": "routers, signatures, signers",
        "reference/tron-nodes.md": "tron",
        "reference/updates.md": "update",
    }
)
"""A code that is not listed has the section of its part before the dot. Some verdicts have a code without one."""


def section_of_command(command: str) -> str | None:
    """Return the section for a command such as `keys rotate`."""
    return _closest(COMMANDS, command, " ")


def section_of_page(path: str) -> str:
    """Return the section for a path of the web UI."""
    return _closest(PAGES, path, "/") or PAGES["/"]


def section_of_finding(code: str) -> str | None:
    """Return the section that solves a finding. A daemon of another release may report one that has none."""
    return _closest(FINDINGS, code, ".")


def _closest(sections: Mapping[str, str], name: str, separator: str) -> str | None:
    while name and name not in sections:
        name = name.rpartition(separator)[0]
    return sections.get(name)
