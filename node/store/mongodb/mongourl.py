"""The URL of a MongoDB cluster: which ones a node may use, and the first contact with a server that it names.

Source: MongoDB manual, "Connection Strings", "hello"; MongoDB specifications, "Authentication".
"""

import ipaddress
import re
import socket
import time
from itertools import cycle
from typing import Final
from urllib.parse import unquote, urlsplit

from pymongo import MongoClient
from pymongo.errors import AutoReconnect, ServerSelectionTimeoutError

from consensus.errors import LucidError

_DATABASE: Final = "lucid"
_HERE: Final = re.compile(r"(?:(127(?:\.\d+){3})|localhost|\[::1\])(?::\d+)?|%2F.+\.sock", re.IGNORECASE)
_LOCAL_MECHANISMS: Final = ("DEFAULT", "SCRAM-SHA-1", "SCRAM-SHA-256", "MONGODB-X509", "PLAIN")
"""The others (GSSAPI, MONGODB-AWS, MONGODB-OIDC) make the driver contact further servers."""


class InvalidClusterUrlError(LucidError, ValueError):
    """A cluster URL is invalid or not allowed; the message gives the reason and the fix."""


def database_of(url: str) -> str:
    """Return the name of the database in a URL, or the default."""
    return unquote(urlsplit(url).path.strip("/")) or _DATABASE


def validate_url(url: str) -> str:
    """Return the URL if it names only this machine and has no password. Raises InvalidClusterUrlError otherwise."""
    if url.lower().startswith("mongodb+srv:"):
        raise InvalidClusterUrlError(
            "mongodb+srv:// looks up the cluster's members in DNS, bypassing tor: write mongodb:// and list the hosts"
        )
    try:
        parts = urlsplit(url)
    except ValueError as error:
        raise InvalidClusterUrlError(f"{url} is not a valid cluster URL: {error}") from error
    if parts.scheme.lower() != "mongodb" or not parts.netloc or re.search(r"\s", url):
        raise InvalidClusterUrlError(
            f"{url} is not a valid cluster URL: write mongodb://127.0.0.1:27017/DATABASE?replicaSet=NAME"
        )
    login, _, hosts = parts.netloc.rpartition("@")
    if ":" in login:
        raise InvalidClusterUrlError(
            "a password in the URL would appear in process lists and logs: remove it, "
            "and name a file with store.password_file"
        )
    for host in hosts.split(","):
        if not is_local_host(host):
            raise InvalidClusterUrlError(
                f"{unquote(host)} is not on this machine, and a node connects to other machines only through tor: "
                "start a mongos or a tunnel to one on this machine, and use its port on 127.0.0.1"
            )
    for name, value in _options(parts.query):
        if name.lower() == "authmechanism" and unquote(value).upper() not in _LOCAL_MECHANISMS:
            raise InvalidClusterUrlError(
                f"authMechanism={value} is unknown or contacts other servers outside tor: "
                "use SCRAM-SHA-256 or MONGODB-X509"
            )
    return url


def _options(query: str) -> list[tuple[str, str]]:
    return [option.partition("=")[::2] for option in re.split("[&;]", query) if option]


def is_local_host(host: str) -> bool:
    """Return whether a host is this machine. The resolver would look up a bad address like 127.0.0.256 as a name."""
    if (match := _HERE.fullmatch(host)) is None:
        return False
    try:
        return match[1] is None or ipaddress.IPv4Address(match[1]).is_loopback
    except ValueError:
        return False


def first_hello(url: str, patience_s: float) -> dict[str, object]:
    """Return the `hello` response of the first server in the URL that responds."""
    parts = urlsplit(url)
    until = time.monotonic() + patience_s
    seeds = parts.netloc.rpartition("@")[2].split(",")
    if not any(map(_listens, seeds)):
        raise AutoReconnect("nothing listens there")
    # `hello` needs no login. Options for a login, or for a set of servers, are invalid without the rest of the URL.
    rest = "&".join(
        f"{name}={value}" for name, value in _options(parts.query) if name.lower().startswith(("tls", "ssl"))
    )
    for seed in cycle(seeds):
        alone = f"mongodb://{seed}/?{rest}"
        with MongoClient[dict[str, object]](alone, directConnection=True, serverSelectionTimeoutMS=1000) as asked:
            try:
                return asked.admin.command("hello")
            except ServerSelectionTimeoutError:
                if time.monotonic() > until:
                    raise
    raise AssertionError("a valid URL has at least one server")


def _listens(seed: str) -> bool:
    """Return whether a local server accepts connections, which distinguishes a busy server from a stopped one."""
    path, (host, _, port) = unquote(seed), seed.rpartition(":") if re.search(r":\d+$", seed) else (seed, "", "27017")
    try:
        if path.endswith(".sock"):
            with socket.socket(socket.AF_UNIX) as probe:
                probe.connect(path)
        else:
            socket.create_connection((host.strip("[]"), int(port))).close()
    except (ConnectionRefusedError, FileNotFoundError):
        return False
    return True
