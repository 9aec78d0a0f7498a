"""`doctor --online` on a private Tor network with exits, in a namespace from which nothing else can be reached."""

import getpass
import json
import re
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.home.data_directory import Home
from pipeline.programs import python_command
from tests.node.backup.fake_s3 import fake_s3
from tests.node.health.online import logged_checks, outcomes, safe_report, webhook
from tests.node.tor.exits import ExitNetwork, exit_network
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, serving
from tests.system.homes import typed_here

pytestmark = pytest.mark.system
SLOW = ("online.latency", "online.throughput")
"""The warnings that a busy machine may cause."""
SHARING = [(step,) for step in ("recording", "tor", "publish", "dial", "round_trip", "throughput")]


@pytest.fixture(scope="module")
def exits() -> Iterator[ExitNetwork]:
    with exit_network() as network:
        yield network


def run_check(exits: ExitNetwork, home: Path, *words: str) -> tuple[subprocess.CompletedProcess[str], bytes]:
    """Run the check with a display that does not exist, and return the report too."""
    (folder := home.with_name("work")).mkdir()
    variables = ["env", f"SSL_CERT_FILE={exits.ca_file}", "DISPLAY=:9876", f"TMPDIR={folder}"]
    command = python_command("node", "doctor", "--online", "--yes", "--home", home, *words)
    done = subprocess.run([*exits.enter, *variables, *command], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode in {0, 1}, done.stderr
    (report,) = folder.iterdir()  # so the trial recording is gone
    return done, report.read_bytes()


def without_slowness(data: bytes) -> list[tuple[str, ...]]:
    return [tuple(word for word in step if word not in SLOW) for step in outcomes(safe_report(data))]


def test_services_are_tried_through_a_bridge_and_the_report_names_nothing(exits: ExitNetwork, tmp_path: Path) -> None:
    home, root = Home(tmp_path / "planted-home"), certify("Planted Root", None, CA)
    typed_here(home.path, "init", "--insecure-plaintext-keys")
    home.torrc.write_text(exits.torrc)
    relay = re.search(r"orport=(\d+) .* ([\d.]+):\d+ (\w+)", exits.torrc)
    assert relay is not None
    with serving(certify("Planted TSA", root, TIME_STAMPING)) as authority, fake_s3() as bucket, webhook() as hook:
        for name, port in {"time": authority.port, "s3": bucket.port, "push": hook.port}.items():
            exits.site(f"planted-{name}.example", port)
        (roots := tmp_path / "planted-roots").write_bytes(root.pem)
        (keys := tmp_path / "planted-keys").write_text(f"{bucket.keys.access}\n{bucket.keys.secret}\n")
        home.write_settings(
            {
                "tor_bridges": f"{relay[2]}:{relay[1]} {relay[3]}",
                "timestamps": "on",
                "timestamp_authorities": "http://planted-time.example/tsr http://planted-unknown.example/tsr",
                "timestamp_roots": str(roots),
                "backup_to": "https://planted-s3.example/bucket/planted-prefix",
                "backup_keys_file": str(keys),
                "alerts_webhook": "https://planted-push.example/planted-topic",
            }
        )
        before = {*home.path.rglob("*")}
        done, data = run_check(exits, home.path, "--json")
    assert without_slowness(data) == [
        *SHARING,
        ("timestamps",),
        ("timestamps", "online.timestamps"),
        ("bucket",),
        ("webhook",),
    ], done.stdout
    result = json.loads(done.stdout)
    assert (done.returncode, result["ok"], result["report"]) == (1, False, json.loads(data))
    assert [finding["host"] for finding in result["findings"] if finding["stops"]] == ["planted-unknown.example"]
    assert "through your bridges" in done.stderr
    assert "planted-push.example (webhook), through Tor" in done.stderr
    assert "planted-topic" not in done.stdout + done.stderr

    identity = home.node_id.read_text()[:8]
    planted = ("planted", ".onion", "/", relay[2], relay[3], identity, bucket.keys.access)
    assert [value for value in planted if value.lower() in data.decode().lower()] == []
    assert not {f'"{socket.gethostname()}"', f'"{getpass.getuser()}"'} & {*re.findall('"[^"]*"', data.decode())}

    assert {*hook.requests} == {"HEAD /"}
    assert ({request.method for request in bucket.requests}, bucket.objects) == ({"GET"}, {})
    added = {file.relative_to(home.path).parts[0] for file in {*home.path.rglob("*")} - before}
    assert added <= {"tor-commands", "admin-log"}
    assert logged_checks(home.path) == ["started", "failed"]


def test_system_tor_is_checked_before_init(exits: ExitNetwork, tmp_path: Path) -> None:
    (home := tmp_path / "home").mkdir()
    (home / "torrc").write_text(exits.torrc)
    control = exits.socks.with_name("control")
    (home / "config.toml").write_text(f'[tor]\nmode = "system"\ncontrol = "{control}"\nsocks = "{exits.socks}"\n')
    done, data = run_check(exits, home)
    assert (done.returncode, without_slowness(data)) == (0, SHARING), done.stdout
    assert re.search("Sharing should feel good|Sharing will work", done.stdout)
    assert sorted(file.name for file in home.iterdir()) == ["config.toml", "torrc"]
