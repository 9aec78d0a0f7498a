"""Alerts reach a real ntfy server on loopback, with its default limits."""

import json
import shutil
import socket
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trio

from node.alerts import Alert, Severity, load_alerts, queue_alert
from node.alerts.channels import channels_of
from node.alerts.delivery import AlertSender
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import is_listening
from node.runtime.log import EventLog
from pipeline.child import child
from tests.system.waiting import within

pytestmark = [pytest.mark.system, pytest.mark.long]


@pytest.mark.parametrize(("body_format", "refused"), [("text", []), ("auto", ["Long"])])
async def test_backlog_arrives_behind_an_oversized_alert(body_format: str, refused: list[str], tmp_path: Path) -> None:
    if not shutil.which("ntfy"):
        pytest.skip("ntfy is not on the PATH: install it from Debian 13 or conda-forge")
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    (tmp_path / "ntfy.yml").write_text(f'listen-http: "127.0.0.1:{port}"\n')
    home = Home(tmp_path)
    queue_alert(home, Alert("Long", "語" * 2_000, Severity.CRITICAL))
    for number in range(40):
        queue_alert(home, Alert("BackupLate", f"<{number}> {'x' * 100}"))
    config = Config(alerts_webhook=f"http://127.0.0.1:{port}/topic", alerts_format=body_format)
    async with child(["ntfy", "serve", "--config", str(tmp_path / "ntfy.yml")]):
        with within(lambda: "ntfy does not listen"):
            while not await is_listening(("127.0.0.1", port)):
                await trio.sleep(0.05)
        await trio.to_thread.run_sync(AlertSender(home, "3d" * 32, channels_of(config, Path), EventLog()).flush)
        with closing(HTTPConnection("127.0.0.1", port)) as subscriber:
            subscriber.request("GET", "/topic/json?poll=1")
            messages = [json.loads(line) for line in subscriber.getresponse()]
    assert [sum(f"<{number}>" in message["message"] for message in messages) for number in range(40)] == [1] * 40
    assert [stored.alert.alert for stored in load_alerts(home, "json")] == refused
    if body_format == "text":
        assert (messages[0]["title"], messages[0]["priority"]) == ("Lucid: Long", 4)
