"""Checks of network access: the network file, and a tor that is installed, recent enough and controllable."""

import re
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from node.alerts.findings import Finding
from node.exits import CommandError
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import BadEndpointError, Endpoint, format_endpoint, parse_endpoint
from node.network_spec.membership import carrier_of, joined_network
from node.network_spec.network_file import Carrier
from node.tor.bridges import NoTransportError, torrc_of
from node.tor.interface import SYSTEM_SOCKS, TorOutdatedError, ensure_version, is_private
from node.transport.setup import read_extra_torrc
from pipeline.system_packages import missing_program

ANSWER_S: Final = 5.0
_VERSION: Final = re.compile(r"[Tt]or\W+(?:version )?\"?(\d+\.\d+\.\d+\.\d+)")
_REPLY_BYTES: Final = 4096


def membership(home: Home) -> Iterator[Finding]:
    """Check that the node has joined a network and that its settings fit that network."""
    try:
        terms = joined_network(home)
        if terms is not None:
            carrier_of(home, terms)
    except CommandError as error:
        yield Finding("network.invalid", str(error), stops=True)


def tor(home: Home) -> Iterator[Finding]:
    """Check the configured tor, unless the node's network uses another transport.

    Without a network, only sharing by link and timestamps need tor, so its problems are warnings.
    """
    try:
        config = home.config()
        terms = joined_network(home)
        if terms is not None and carrier_of(home, terms) is not Carrier.TOR:
            return
    except CommandError:
        return  # reported by the checks of the settings and the network
    for finding in _check_tor(home, config):
        yield finding if terms is not None else replace(finding, stops=False)


def _check_tor(home: Home, config: Config) -> Iterator[Finding]:
    if config.tor_mode == "system":
        yield from _system(home, config)
    elif config.tor_mode == "external":
        yield from _check_reachable(config.tor_socks, "tor.socks")
    elif problem := missing_program(("tor", "tor")):
        yield Finding("tor.missing", problem, stops=True)
    else:
        try:
            response = subprocess.run(
                ["tor", "--version"], capture_output=True, text=True, check=False, timeout=ANSWER_S
            ).stdout
        except subprocess.TimeoutExpired:
            remedy = f"check the system load and the disk that holds {shutil.which('tor')}"
            yield Finding("tor.frozen", f"`tor --version` timed out after {ANSWER_S:g} s: {remedy}", stops=True)
            return
        yield from _check_version(home, config, response)
        try:
            torrc_of(config.tor_bridges)
        except NoTransportError as error:
            yield Finding("tor.bridges", str(error), stops=True)


def _check_version(home: Home, config: Config, response: str) -> Iterator[Finding]:
    match = _VERSION.search(response)
    private = is_private(read_extra_torrc(home))
    try:
        ensure_version(match[1] if match else "unknown", private=private, allow_outdated=config.tor_allow_outdated)
    except TorOutdatedError as error:
        yield Finding("tor.old", str(error), stops=True)


def _system(home: Home, config: Config) -> Iterator[Finding]:
    unreachable = list(_check_reachable(config.tor_control, "tor.control"))
    if unreachable:
        yield from unreachable
        return
    yield from _check_reachable(config.tor_socks or format_endpoint(SYSTEM_SOCKS), "tor.socks")
    control = parse_endpoint(config.tor_control)
    response = _protocol(control)
    if not response:
        remedy = "restart it (`systemctl restart tor`)"
        yield Finding("tor.frozen", f"tor at {format_endpoint(control)} is not responding: {remedy}", stops=True)
        return
    yield from _check_version(home, config, response)
    methods = re.search(r"METHODS=([A-Z,]+)", response)
    if methods is not None and "NULL" in methods[1].split(","):
        remedy = "set CookieAuthentication 1 in its torrc and reload it"
        yield Finding(
            "tor.open", f"tor at {format_endpoint(control)} accepts commands from any user on this machine: {remedy}"
        )


def _check_reachable(address: str, code: str) -> Iterator[Finding]:
    try:
        endpoint = parse_endpoint(address)
    except BadEndpointError as error:
        yield Finding(code, f"{code}: {error}", stops=True)
        return
    try:
        _connect(endpoint).close()
    except PermissionError:
        remedy = "add this user to the socket's group (Debian: `adduser NAME debian-tor`) and log in again"
        yield Finding(code, f"this user may not access {format_endpoint(endpoint)}: {remedy}", stops=True)
    except OSError as error:
        remedy = "start tor (`systemctl start tor`), or correct the address in config.toml"
        yield Finding(
            code,
            f"cannot connect to tor at {format_endpoint(endpoint)} ({error.strerror or error}): {remedy}",
            stops=True,
        )


def _connect(endpoint: Endpoint) -> socket.socket:
    if isinstance(endpoint, Path):
        family: socket.AddressFamily = socket.AF_UNIX
        address: str | tuple[str, int] = str(endpoint)
    else:
        family = socket.AF_INET6 if ":" in endpoint[0] else socket.AF_INET
        address = endpoint
    sock = socket.socket(family, socket.SOCK_STREAM)
    sock.settimeout(ANSWER_S)
    try:
        sock.connect(address)
    except BaseException:
        sock.close()
        raise
    return sock


def _protocol(control: Endpoint) -> str:
    """Return tor's PROTOCOLINFO response (version and authentication methods); empty if it does not respond."""
    try:
        with _connect(control) as sock:
            sock.sendall(b"PROTOCOLINFO 1\r\nQUIT\r\n")
            response = b""
            until = time.monotonic() + ANSWER_S
            while len(response) < _REPLY_BYTES and time.monotonic() < until and (part := sock.recv(_REPLY_BYTES)):
                response += part
    except OSError:
        return ""
    return response.decode("ascii", "replace")
