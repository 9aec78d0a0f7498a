"""Parses the entries of the setting `tron.nodes`: URL[,solidity=…][,jsonrpc=…][,key=…|,key-file=…][,rate=…].

An entry may contain an API key, also in its URL's path, so no message repeats more of it than the host.

Source: docs/reference/payouts.md, "TRON nodes".
"""

import ipaddress
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from node.exits import UnavailableError, UsageError, reason

OPTIONS: Final = ("solidity", "jsonrpc", "key", "key-file", "rate")
SUGGESTED_CHARS_MAX: Final = 512
_REST: Final = r"(?::(?P<port>\d{1,5}))?(?:/[\w./~-]*)?"
_ONION: Final = re.compile(rf"https?://(?:[\w-]+\.)*[a-z2-7]{{56}}\.onion{_REST}")
_OUTSIDE: Final = re.compile(rf"https://[\w-]+(?:\.[\w-]+)+{_REST}")
_LOOPBACK: Final = re.compile(rf"http://(?:127\.0\.0\.1|\[::1\]){_REST}")
_HOST: Final = re.compile(r"(?i)https?://(\[[\da-f:]+\]|[\w.-]+)(?::\d+)?(?:/|$)")
_KEY: Final = re.compile(r"[!-~]{1,512}")
_RATE: Final = re.compile(r"\d{1,4}(?:\.\d{1,2})?")


@dataclass(frozen=True, slots=True)
class TronNodeSettings:
    """Where one TRON node serves its three APIs, and on what terms. The URLs have no final slash."""

    url: str = field(repr=False)
    """The base URL of /wallet."""
    solidity: str = field(repr=False)
    """The base URL of /walletsolidity."""
    jsonrpc: str = field(repr=False)
    """The base URL of /jsonrpc."""
    key: str = field(repr=False)
    key_file: Path | None
    """The file that holds the API key. A relative path starts at the data directory."""
    rate: float | None
    """The most requests per second, if the user has set a limit."""

    @property
    def name(self) -> str:
        """The host and port, for messages."""
        return urlsplit(self.url).netloc

    @property
    def urls(self) -> tuple[str, str, str]:
        """The three base URLs."""
        return self.url, self.solidity, self.jsonrpc

    @property
    def needs_tor(self) -> bool:
        """Whether any of the APIs is on another machine."""
        return not all(map(is_loopback, self.urls))

    def read_key(self, directory: Path | None) -> str:
        """Return the API key, or an empty string if there is none. Raises UnavailableError.

        A relative `key_file` starts at `directory`.
        """
        if self.key_file is None:
            return self.key
        file = (directory or Path()) / self.key_file
        # The path is not shown, because a user may have written the key in its place.
        what = f"the key-file of the TRON node {self.name}"
        try:
            if not file.is_file():
                raise UnavailableError(f"{what} is missing or not a regular file: check its path in tron.nodes")
            with file.open(encoding="utf-8-sig", errors="replace") as opened:
                key = opened.read(1024).strip()
        except OSError as error:
            raise UnavailableError(f"cannot read {what} ({reason(error)}): check its permissions") from error
        if not _KEY.fullmatch(key):
            raise UnavailableError(f"{what} does not hold an API key: write only the key into it, on one line")
        return key


def is_loopback(url: str) -> bool:
    """Return whether a valid URL is on this machine, and is therefore reached without Tor."""
    return _LOOPBACK.fullmatch(url) is not None


def parse_node(entry: str, position: int = 1, source: str = "tron.nodes") -> TronNodeSettings:
    """Parse the entry at a place in the list, counted from 1. Raises UsageError."""
    where = f"entry {position} of {source}"
    first, *rest = entry.split(",")
    url = _check_url(first, where)
    options = dict(option.partition("=")[::2] for option in rest)
    if len(options) < len(rest) or not all(name in OPTIONS and value for name, value in options.items()):
        raise UsageError(
            f"{where} has an unknown, empty or repeated option: separate nodes with spaces, and use the options "
            f"{', '.join(OPTIONS)} as in URL,rate=3"
        )
    if "key" in options and ("key-file" in options or not _KEY.fullmatch(options["key"])):
        raise UsageError(f"{where} has an invalid API key, or two: give either key=KEY or key-file=FILE")
    rate = options.get("rate")
    if rate is not None and not (_RATE.fullmatch(rate) and float(rate)):
        raise UsageError(f"{where} has an invalid rate: give the requests per second, from 0.01 to 9999")

    def base_of(option: str, path: str) -> str:
        if (value := options.get(option)) is None:
            return url
        if value.isdecimal():
            value = re.sub(r"^(\w+://(?:\[::1\]|[^:/]+))(?::\d+)?", rf"\1:{value}", url)
        return _check_url(value, f"the option {option} in {where}").removesuffix(path)

    return TronNodeSettings(
        url,
        base_of("solidity", "/walletsolidity"),
        base_of("jsonrpc", "/jsonrpc"),
        options.get("key", ""),
        Path(options["key-file"]) if "key-file" in options else None,
        None if rate is None else float(rate),
    )


def parse_nodes(entries: Sequence[str], source: str = "tron.nodes") -> list[TronNodeSettings]:
    """Parse all entries. Raises UsageError if there is none, or one that is invalid or listed twice."""
    if not entries:
        raise UsageError(
            "no TRON node is configured: add two, run by different operators, to tron.nodes in config.toml"
        )
    nodes = [parse_node(entry, position, source) for position, entry in enumerate(entries, 1)]
    if len({node.url for node in nodes}) < len(nodes):
        raise UsageError(
            f"a TRON node is listed twice in {source}, so it would be compared with itself: list a different one"
        )
    return nodes


def check_suggested(entries: Sequence[str], *, is_local: bool) -> None:
    """Raise UsageError unless a node may use entries that someone else chose.

    They must not make it send one of its files as a key, or contact its own machine or network. `is_local` is for a
    devnet on loopback: it has no tor, and all its members are on one machine.
    """
    if any(len(entry) > SUGGESTED_CHARS_MAX for entry in entries):
        raise UsageError(f"a suggested TRON node is longer than {SUGGESTED_CHARS_MAX} characters: use a shorter URL")
    for node in parse_nodes(entries, "the suggested TRON nodes") if entries else ():
        if node.key or node.key_file:
            raise UsageError(f"every member can read the network file: suggest {node.name} without an API key")
        if is_local and node.needs_tor:
            raise UsageError(f"a devnet on loopback has no tor to reach {node.name}: suggest http://127.0.0.1:PORT")
        if not is_local and not all(map(_is_public, node.urls)):
            raise UsageError(
                f"{node.name} would be each member's own machine or local network: suggest https://HOST or "
                "http://ADDRESS.onion"
            )


def _is_public(url: str) -> bool:
    """Return whether a valid URL names the same host for everyone."""
    host = _host_of(url)
    if re.fullmatch(r"\d+|0x[\da-f]*", host.rpartition(".")[2]):  # resolvers also accept forms such as 127.1
        with suppress(ValueError):
            return ipaddress.ip_address(host).is_global
        return False
    return not is_loopback(url) and not _is_lan(url) and not host.endswith((".localhost", ".localdomain"))


def _check_url(text: str, where: str) -> str:
    url = re.sub(r"^http://localhost(?=[:/]|$)", "http://127.0.0.1", text)
    match = _LOOPBACK.fullmatch(url) or _ONION.fullmatch(url) or _OUTSIDE.fullmatch(url)
    if match is not None and 0 < int(match["port"] or 1) < 1 << 16:
        if is_loopback(url) or not _is_lan_address(url):
            return url.rstrip("/")
    elif match is not None or not _is_lan(url):
        raise UsageError(
            f"{where} is not a valid URL for a TRON node: use https://HOST, http://ADDRESS.onion or "
            "http://127.0.0.1:PORT, and add an API key as URL,key-file=FILE"
        )
    raise UsageError(
        f"{where} is on the local network, and reaching it would bypass Tor: publish the TRON node as an onion "
        "service, and use http://ADDRESS.onion"
    )


def _host_of(url: str) -> str:
    match = _HOST.match(url)
    return "" if match is None else match[1].strip("[]").lower()


def _is_lan_address(url: str) -> bool:
    """Return whether a URL's host is an IP address that neither Tor nor loopback reaches."""
    try:
        address = ipaddress.ip_address(_host_of(url))
    except ValueError:
        return False
    return not address.is_global and not address.is_loopback


def _is_lan(url: str) -> bool:
    """Return whether a URL's host is an address or a name that only the local network knows."""
    is_local_name = re.fullmatch(r"(?!localhost$)[\w-]+|.+\.(?:local|lan|internal|home\.arpa)", _host_of(url))
    return is_local_name is not None or _is_lan_address(url)
