"""Alerts as readable text for an HTTPS service, sent to a TLS server behind a SOCKS port."""

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from consensus.ids import Millis
from node.alerts import Alert, AlertState, Severity
from node.alerts.channels import AlertChannel, channels_of
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.home.settings import Config
from node.tor import http
from tests.node.alerts.receivers import PushReceiver, push_receiver
from tests.node.backup.servers import socks_to

ME = "3d" * 32
FULL = Alert("DiskFull", "/home/zoë is full", Severity.CRITICAL, since=Millis(1_790_000_000_123))


@pytest.fixture
def service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PushReceiver]:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "pem"))
    with push_receiver(tmp_path / "pem", "push.example") as there, socks_to(there.port, tmp_path):
        yield there


def channel(folder: Path, url: str = "https://push.example/s3cret?tags=pi") -> AlertChannel:
    return channels_of(Config(alerts_webhook=url), lambda: folder / "socks")["webhook"]


def test_message_is_readable_and_does_not_name_the_node(service: PushReceiver, tmp_path: Path) -> None:
    over = replace(FULL, state=AlertState.RESOLVED, says="resolved", until=Millis(1_790_000_060_000))
    assert channel(tmp_path).send([FULL], ME) == "push.example:443, which responded with HTTP 200"
    channel(tmp_path).send([over, Alert("Zoë\r\n", "\ud800", since=FULL.since)], ME)
    channel(tmp_path).send([Alert("Zoë\r\n", "")], ME)
    assert [(headers["title"], headers["priority"]) for _, headers, _ in service.posts] == [
        ("Lucid: DiskFull", "high"),
        ("Lucid: DiskFull resolved and 1 more", "default"),
        ("Lucid: Zo???", "default"),
    ]
    path, headers, body = service.posts[0]
    assert (path, ME in str(headers)) == ("/s3cret?tags=pi", False)
    assert body.decode() == "DiskFull, critical, 2026-09-21 14:13:20 UTC\n/home/zoë is full"
    assert service.posts[1][2].startswith(b"DiskFull, critical, 2026-09-21 14:14:20 UTC\nresolved\n\nZo")


@pytest.mark.parametrize("padding", ["", "x", "xx"])
def test_long_alert_is_cut_between_characters(padding: str, service: PushReceiver, tmp_path: Path) -> None:
    channel(tmp_path).send([replace(FULL, says=padding + "語" * 1_990)], ME)
    ((_, _, body),) = service.posts
    assert 4_093 <= len(body) < 4_096
    assert body.decode().endswith("語...")


def test_format_overrides_the_scheme(service: PushReceiver, tmp_path: Path) -> None:
    config = Config(alerts_webhook="https://push.example/", alerts_format="alertmanager")
    channels_of(config, lambda: tmp_path / "socks")["webhook"].send([FULL], ME)
    assert json.loads(service.posts[0][2])["commonLabels"]["alertname"] == "DiskFull"


def test_attempt_after_a_rate_limit_takes_a_new_circuit(
    service: PushReceiver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http, "HttpClient", clients := Mock(wraps=http.HttpClient))
    sending, service.allowance = channel(tmp_path), 0
    for _ in range(2):
        with pytest.raises(UnavailableError, match="too many requests: the next attempt takes a new Tor circuit"):
            sending.send([FULL], ME)
    assert len({call.args[1] for call in clients.call_args_list}) == 2


def test_backlog_passes_a_rate_limit_without_loss_or_repeats(service: PushReceiver, tmp_path: Path) -> None:
    backlog = [replace(FULL, says=f"{number} {'é' * 100}") for number in range(100)]
    sending = channel(tmp_path)
    service.allowance = 4
    with pytest.raises(UnavailableError, match=r"^push\.example:443 responded with HTTP 429"):
        sending.send(backlog, ME)
    service.allowance = 4
    sending.send(backlog, ME)
    bodies = [body for _, _, body in service.posts]
    assert (len(bodies), max(map(len, bodies)) < 4_096) == (7, True)
    paragraphs = b"\n\n".join(bodies).decode().split("\n\n")
    assert [paragraph.split("\n")[1] for paragraph in paragraphs] == [alert.says for alert in backlog]


@pytest.mark.parametrize(
    ("host", "has_roots", "has_tor", "expected"),
    [
        ("other.example", True, True, "is not trusted .Hostname mismatch"),
        ("push.example", False, True, "is not trusted .self.signed"),
        ("push.example", True, False, "is tor running"),
    ],
)
def test_nothing_is_sent_without_tor_or_trust_and_the_error_keeps_the_topic_secret(
    host: str,
    has_roots: bool,
    has_tor: bool,
    expected: str,
    service: PushReceiver,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    if not has_roots:
        monkeypatch.delenv("SSL_CERT_FILE")
    with pytest.raises(UnavailableError, match=expected) as caught:
        channel(tmp_path if has_tor else tmp_path / "absent", f"https://{host}/s3cret").send([FULL], ME)
    assert (service.posts, "s3cret" in str(caught.value)) == ([], False)


@pytest.mark.parametrize(
    "host", ["localhost", "127.0.0.1:8443", "me:pw@push.example", "a..example", "a" * 64 + ".example", "a." * 127 + "a"]
)
def test_unusable_url_is_rejected_without_being_repeated(host: str, tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(f"[alerts]\nwebhook = 'https://{host}/s3cret'\n")
    with pytest.raises(UsageError, match=r"alerts\.webhook must be https://HOST/PATH") as caught:
        Home(tmp_path).config()
    assert "s3cret" not in str(caught.value)
