"""The alert channels: a JSON Lines file, a webhook in the format of Prometheus Alertmanager, and a push service.

All block, so they are called from a thread. Requests go through Tor or stay on the loopback interface.

Sources: Prometheus, "Alerting: Configuration, webhook_config" (version 4); ntfy, "Publishing".
"""

import json
import os
import re
import stat
import zlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Final, Protocol, TypedDict
from urllib.parse import urlsplit

from node.alerts import Alert, AlertState, Severity
from node.alerts.desktop import show_on_desktop
from node.alerts.notifications import notifications_for
from node.exits import CommandError, UnavailableError, explain_os_errors
from node.home.settings import AUTO, Config
from node.net.endpoints import Endpoint
from node.text.console import format_time
from pipeline.clock import wall_ms

SILENCE_S: Final = 60.0
MESSAGE_BYTES_MAX: Final = 4_095
"""ntfy turns a message of 4,096 bytes or more into an attachment."""
_CONTENT_REFUSED: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.REQUEST_ENTITY_TOO_LARGE, HTTPStatus.UNPROCESSABLE_ENTITY)
_NEVER: Final = "0001-01-01T00:00:00Z"


class AlertsRefusedError(UnavailableError):
    """The receiver refuses these alerts, but may accept fewer or others."""


class AlertChannel(Protocol):
    """A way to deliver alerts to the owner."""

    def send(self, alerts: Sequence[Alert], node: str) -> str:
        """Deliver the alerts and return a description of the destination. Raises UnavailableError."""


class AlertFile:
    """An alert channel that appends one line of JSON per alert to a file."""

    def __init__(self, file: str) -> None:
        self._file = file

    def send(self, alerts: Sequence[Alert], node: str) -> str:
        """Append the alerts and flush them to disk."""
        lines = "".join(f"{json.dumps(alert_to_json(alert, node), ensure_ascii=False)}\n" for alert in alerts)
        with explain_os_errors(f"cannot write alerts to {self._file}"):
            fd = os.open(self._file, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NONBLOCK | os.O_CLOEXEC, 0o640)
            with open(fd, "r+b", buffering=0) as out:
                about = os.fstat(fd)
                if not stat.S_ISREG(about.st_mode):
                    raise UnavailableError(f"{self._file} is not a regular file: set alerts.file to another path")
                size = about.st_size
                torn = size > 0 and os.pread(fd, 1, size - 1) != b"\n"  # after a full disk or a power failure
                out.write(b"\n" * torn + lines.encode("utf-8", "replace"))
                os.fsync(fd)
        return self._file


class AlertWebhook:
    """An alert channel that posts all pending alerts to a webhook in one HTTP request."""

    def __init__(self, url: str, socks: Callable[[], Endpoint]) -> None:
        self._url = url
        self._socks = socks

    def send(self, alerts: Sequence[Alert], node: str) -> str:
        """Post the alerts. A 2xx response counts as delivery."""
        body = json.dumps(webhook_payload(alerts, node)).encode()
        return _post(self._url, self._socks, {"content-type": "application/json"}, body)


class PushService:
    """An alert channel that posts readable text to a service such as ntfy."""

    def __init__(self, url: str, socks: Callable[[], Endpoint]) -> None:
        self._url = url
        self._socks = socks
        self._accepted = set[Alert]()
        """The posted part of a backlog. Repeating it could use up the service's rate limit at every attempt."""

    def send(self, alerts: Sequence[Alert], node: str) -> str:
        """Post the alerts in as few messages as possible."""
        del node  # the ID would tell the service whose topic this is
        outcome = ""
        for group in _group_by_message([alert for alert in alerts if alert not in self._accepted]):
            outcome = _post(self._url, self._socks, _push_headers(group), b"\n\n".join(map(_paragraph, group)))
            self._accepted.update(group)
        self._accepted.difference_update(alerts)
        return outcome


def _group_by_message(alerts: Sequence[Alert]) -> list[list[Alert]]:
    groups = list[list[Alert]]()
    room = 0
    for alert in alerts:
        size = len(_paragraph(alert))
        if size > room:
            groups.append([])
            room = MESSAGE_BYTES_MAX
        groups[-1].append(alert)
        room -= size + len(b"\n\n")
    return groups


def _paragraph(alert: Alert) -> bytes:
    """Return an alert as valid UTF-8 that fits into one message. It has its time, because it may arrive days late."""
    heading = f"{alert.alert}, {alert.severity}, {format_time(alert.until or alert.since)}"
    text = f"{heading}\n{alert.says}".encode("utf-8", "replace")
    if len(text) <= MESSAGE_BYTES_MAX:
        return text
    return text[: MESSAGE_BYTES_MAX - len(b"...")].decode("utf-8", "ignore").encode() + b"..."


def _push_headers(alerts: Sequence[Alert]) -> dict[str, str]:
    first = alerts[0]
    subject = f"{first.alert} resolved" if first.state is AlertState.RESOLVED else first.alert
    more = f" and {len(alerts) - 1} more" if len(alerts) > 1 else ""
    is_urgent = any(alert.severity is Severity.CRITICAL and alert.state is AlertState.FIRING for alert in alerts)
    return {
        "content-type": "text/plain; charset=utf-8",
        "title": re.sub("[^ -~]", "?", f"Lucid: {subject}{more}"),  # only the body is safe for text beyond ASCII
        "priority": "high" if is_urgent else "default",
    }


def _post(url: str, socks: Callable[[], Endpoint], headers: Mapping[str, str], body: bytes) -> str:
    """Post to the webhook and describe its response. The URL's path is a secret, so only the host is ever named."""
    # Most daemons never send a request.
    from node.tor.http import BLOCKS_TOR, HttpClient, HttpError, UntrustedCertificateError, is_loopback

    parts = urlsplit(url)
    host = parts.hostname or ""
    server = f"{host}:{parts.port or (443 if parts.scheme == 'https' else 80)}"
    # Each request takes a new circuit, because services limit or block an exit for what its other users send.
    isolation = f"lucid-alerts-{os.urandom(8).hex()}"
    try:
        with closing(HttpClient(None if is_loopback(host) else socks(), isolation, SILENCE_S)) as client:
            response = client.request("POST", url, {"user-agent": "lucid-node", **headers}, body, max_bytes=None)
    except UntrustedCertificateError as error:
        raise UnavailableError(
            f"the certificate of {server} is not trusted ({error}): check alerts.webhook in config.toml, and the clock"
        ) from error
    except HttpError as error:
        raise UnavailableError(f"cannot send alerts to {server}: {error}") from error
    status = response.status
    if response.is_blocked:
        raise UnavailableError(f"{server} {BLOCKS_TOR}: check alerts.webhook in config.toml, or use another service")
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        remedy = "try again later" if is_loopback(host) else "the next attempt takes a new Tor circuit"
        raise UnavailableError(f"{server} responded with HTTP {status}, because it has had too many requests: {remedy}")
    if status in _CONTENT_REFUSED:
        raise AlertsRefusedError(
            f"{server} responded with HTTP {status}: check alerts.format and alerts.webhook in config.toml"
        )
    if not HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES:
        raise UnavailableError(
            f"{server} responded with HTTP {status}: check alerts.webhook in config.toml, and the receiver"
        )
    return f"{server}, which responded with HTTP {status}"


class WebhookAlert(TypedDict):
    """One alert in Alertmanager's format. Labels identify it, and annotations hold its text."""

    status: AlertState
    labels: dict[str, str]
    annotations: dict[str, str]
    startsAt: str
    endsAt: str
    generatorURL: str
    fingerprint: str


class ChannelOutcome(TypedDict):
    """Whether a channel accepted the test alert, and its response or error."""

    taken: bool
    says: str


def alert_to_json(alert: Alert, node: str) -> dict[str, object]:
    """Return the JSON object that represents an alert in the alert log file."""
    ended = {"until": alert.until} if alert.state is AlertState.RESOLVED else {}
    return {
        "alert": alert.alert,
        "state": alert.state,
        "severity": alert.severity,
        "since": alert.since,
        **ended,
        "says": alert.says,
        "node": node,
    }


def webhook_payload(alerts: Sequence[Alert], node: str) -> Mapping[str, object]:
    """Return the webhook payload, in version 4 of Alertmanager's format."""
    each: list[WebhookAlert] = [
        {
            "status": alert.state,
            "labels": {"alertname": alert.alert, "severity": alert.severity, "node": node},
            "annotations": {"summary": alert.says},
            "startsAt": _time(alert.since),
            "endsAt": _NEVER if alert.state is AlertState.FIRING else _time(alert.until),
            "generatorURL": "",
            "fingerprint": f"{zlib.crc32(f'{alert.alert} {node}'.encode()):016x}",
        }
        for alert in alerts
    ]
    labels = [alert["labels"] for alert in each]
    shared = {name: value for name, value in labels[0].items() if all(label[name] == value for label in labels)}
    return {
        "version": "4",
        "groupKey": f'{{}}:{{node="{node}"}}',
        "truncatedAlerts": 0,
        "status": AlertState.FIRING
        if any(alert.state is AlertState.FIRING for alert in alerts)
        else AlertState.RESOLVED,
        "receiver": "lucid",
        "groupLabels": {"node": node},
        "commonLabels": shared,
        "commonAnnotations": each[0]["annotations"] if len(each) == 1 else {},
        "externalURL": "",
        "alerts": each,
    }


def _time(at: int) -> str:
    return datetime.fromtimestamp(at / 1_000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


_FORMATS: Final[Mapping[str, type[PushService | AlertWebhook]]] = {"text": PushService, "alertmanager": AlertWebhook}


def channels_of(config: Config, socks: Callable[[], Endpoint]) -> dict[str, AlertChannel]:
    """Return the configured channels by name. `socks` returns a SOCKS endpoint that reaches onions and exits."""
    channels = dict[str, AlertChannel]()
    if config.alerts_file:
        channels["file"] = AlertFile(config.alerts_file)
    if config.alerts_webhook:
        by_scheme = PushService if urlsplit(config.alerts_webhook).scheme == "https" else AlertWebhook
        kind = by_scheme if config.alerts_format == AUTO else _FORMATS[config.alerts_format]
        channels["webhook"] = kind(config.alerts_webhook, socks)
    return channels


def send_test_alert(channels: Mapping[str, AlertChannel], node: str, *, on_desktop: bool) -> dict[str, ChannelOutcome]:
    """Send a test alert to each channel, and return the outcomes by channel. An absent desktop has none."""
    message = "this is a test: the node sends its alerts here"
    alert = Alert("Test", message, Severity.INFO, since=wall_ms())
    outcomes = dict[str, ChannelOutcome]()
    if on_desktop and show_on_desktop(notifications_for(alert)):
        outcomes["desktop"] = {"taken": True, "says": "this desktop"}
    for name, channel in channels.items():
        try:
            outcomes[name] = {"taken": True, "says": channel.send([alert], node)}
        except CommandError as error:
            outcomes[name] = {"taken": False, "says": str(error)}
    return outcomes
