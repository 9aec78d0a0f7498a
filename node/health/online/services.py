"""The outside services that a node is set to use, each with a request that changes nothing there."""

import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final
from urllib.parse import urlsplit

import trio

from node.alerts.findings import Finding
from node.appliance.installed_versions import Versions
from node.backup_destinations.connection import PROBE
from node.backup_destinations.settings import connected_destinations
from node.exits import UnavailableError
from node.health.check_tron import check_nodes
from node.health.online.report import WEBHOOK_REFUSED, CheckStep
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import Endpoint
from node.objectstore.s3 import open_bucket
from node.tor.http import HttpClient, is_loopback
from node.tron.node_settings import parse_nodes

SILENCE_S: Final = 30.0
_NOT_SERVING: Final = {
    HTTPStatus.TOO_MANY_REQUESTS,
    HTTPStatus.BAD_GATEWAY,
    HTTPStatus.SERVICE_UNAVAILABLE,
    HTTPStatus.GATEWAY_TIMEOUT,
}

Probe = Callable[[Endpoint | None], Awaitable[Sequence[Finding]]]
"""Tries a service through a SOCKS port, or without one on this machine. Returns warnings, and raises LucidError."""


@dataclass(frozen=True, slots=True)
class OutsideService:
    """A server to try."""

    step: CheckStep
    host: str
    """Its name without the rest of its URL, which may hold a secret."""
    needs_tor: bool
    probe: Probe = field(repr=False, compare=False)


def outside_services(home: Home, config: Config) -> Iterator[OutsideService]:
    """Yield the configured services, without contacting any. Raises CommandError."""
    if config.timestamps == "on":
        for url in config.timestamp_authorities.split():
            yield _service(CheckStep.TIMESTAMPS, url, partial(_stamp_random_bytes, url, config.timestamp_roots))
    buckets = [
        (each.backup_to, each.backup_keys_file, each.backup_region, each.backup_addressing)
        for each in connected_destinations(home)
    ]
    buckets.append(
        (
            config.store_chunks_to,
            config.store_chunks_keys_file,
            config.store_chunks_region,
            config.store_chunks_addressing,
        )
    )
    for url, keys_file, region, addressing in buckets:
        if _is_url(url):
            yield _service(CheckStep.BUCKET, url, partial(_list_bucket, url, keys_file, region, addressing))
    if config.alerts_webhook:
        yield _service(CheckStep.WEBHOOK, config.alerts_webhook, partial(_greet_server, config.alerts_webhook))
    versions = Versions.ours()
    if _is_url(source := versions.state().source):
        yield _service(CheckStep.UPDATES, source, partial(_list_releases, source, versions.root))
    entries = config.tron_nodes.split()
    for entry, node in zip(entries, parse_nodes(entries) if entries else (), strict=True):
        hosts = ", ".join(dict.fromkeys(map(_host_of, node.urls)))
        yield OutsideService(CheckStep.TRON, hosts, node.needs_tor, partial(_check_tron_node, home, entry))


def _is_url(location: str) -> bool:
    return location.lower().startswith(("http://", "https://"))


def _host_of(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:  # the service's own client explains what is wrong with it
        return ""


def _service(step: CheckStep, url: str, request: Callable[[Endpoint | None], Finding | None]) -> OutsideService:
    async def probe(socks: Endpoint | None) -> Sequence[Finding]:
        warning = await trio.to_thread.run_sync(request, socks, abandon_on_cancel=True)
        return [warning] if warning else []

    return OutsideService(step, _host_of(url), not is_loopback(_host_of(url)), probe)


def _stamp_random_bytes(url: str, roots_file: str, socks: Endpoint | None) -> None:
    from node.sessions.timestamps.authority import request_token  # slow to load

    request_token(url, os.urandom(32), socks, roots_file, SILENCE_S)


def _list_bucket(url: str, keys_file: str, region: str, addressing: str, socks: Endpoint | None) -> None:
    def port() -> Endpoint:
        assert socks is not None  # it is asked for only if the bucket is on another machine
        return socks

    # The usual retries could outlast the step, whose timeout would then hide the cause.
    with closing(open_bucket(url, keys_file, port, region=region, addressing=addressing, pauses_s=(1.0,))) as store:
        store.names(PROBE)


def _greet_server(url: str, socks: Endpoint | None) -> Finding | None:
    """Ask for the server's front page. Some services take any request for the webhook's own path as an alert."""
    parts = urlsplit(url)
    with closing(HttpClient(socks, f"lucid-check-{os.urandom(8).hex()}", SILENCE_S)) as client:
        front_page = f"{parts.scheme}://{parts.netloc}/"
        response = client.request("HEAD", front_page, {"user-agent": "lucid-node"}, max_bytes=None)
    if response.status in _NOT_SERVING:
        raise UnavailableError(f"it responded with HTTP status {response.status}")
    return WEBHOOK_REFUSED if response.status == HTTPStatus.FORBIDDEN else None


def _list_releases(source: str, root: Path, socks: Endpoint | None) -> None:
    from node.updates.tuf_client import ReleaseSource  # slow to load

    with TemporaryDirectory(prefix="lucid-") as trusted:  # the updater's own metadata belongs to root
        ReleaseSource(source, Path(trusted), root.read_bytes(), socks).releases()


async def _check_tron_node(home: Home, entry: str, socks: Endpoint | None) -> Sequence[Finding]:
    problems = await check_nodes(home, [entry], socks)
    for requirement, message in problems:
        if requirement == "reach":
            raise UnavailableError(message)
    return [Finding(f"tron.{requirement}", message) for requirement, message in problems]
