"""An alert stays queued until every channel has accepted it, across failures and restarts, without needless repeats."""

import json
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ids import Millis
from node import alerts
from node.alerts import Alert, AlertState, Severity, StoredAlert, load_alerts, queue_alert
from node.alerts.channels import AlertFile, channels_of
from node.alerts.delivery import PAUSE_MOST_S, AlertSender
from node.alerts.state import HealthState, load_health_state
from node.exits import UnavailableError, UsageError
from node.files.failures import load_failures
from node.home.data_directory import Home
from node.home.settings import Config
from node.runtime.log import EventLog
from tests.examples import examples
from tests.node.alerts.receivers import receiver
from tests.node.backup.servers import socks_to

ME = "3d" * 32
LATE = Alert("BackupLate", "the last backup is 3 days old", since=Millis(1_790_000_000_123))
QUIET = EventLog("error")
NAMES = [
    *[
        "alert",
        "says",
        "severity",
        "state",
        "since",
        "until",
        "told",
        "taken",
        "looked",
        "found",
        "held",
        "figures",
        "seen",
    ]
]


class Clock:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


def unexpected_tor() -> Path:
    raise AssertionError("a webhook of this machine needs no tor")


def lines(file: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in file.read_text().splitlines()]


def test_each_channel_receives_alerts_in_its_format(tmp_path: Path) -> None:
    home, file = Home(tmp_path), tmp_path / "alerts.jsonl"
    over = Alert("BackupLate", "made", Severity.WARNING, AlertState.RESOLVED, LATE.since, Millis(1_790_000_060_000))
    with receiver() as there:
        config = Config(alerts_file=str(file), alerts_webhook=f"http://localhost:{there.port}/hook?to=me")
        sending = AlertSender(home, ME, channels_of(config, unexpected_tor), QUIET)
        queue_alert(home, LATE)
        sending.flush()
        queue_alert(home, over)
        sending.flush()
        sending.flush()
    written = {"alert": "BackupLate", "severity": "warning", "since": LATE.since, "node": ME}
    assert lines(file) == [
        {**written, "state": "firing", "says": LATE.says},
        {**written, "state": "resolved", "until": over.until, "says": "made"},
    ]
    (path, first), (_, second) = there.posts
    assert path == "/hook?to=me"
    assert (first["version"], first["status"], second["status"]) == ("4", "firing", "resolved")
    labels = {"alertname": "BackupLate", "severity": "warning", "node": ME}
    assert first["alerts"] == [
        {
            "status": "firing",
            "labels": labels,
            "annotations": {"summary": LATE.says},
            "startsAt": "2026-09-21T14:13:20.123Z",
            "endsAt": "0001-01-01T00:00:00Z",
            "generatorURL": "",
            "fingerprint": first["alerts"][0]["fingerprint"],
        }
    ]
    assert second["alerts"][0]["endsAt"] == "2026-09-21T14:14:20.000Z"
    assert second["alerts"][0]["fingerprint"] == first["alerts"][0]["fingerprint"]
    assert first["commonLabels"] == labels


def test_recovered_webhook_gets_backlog_at_once_and_file_has_no_repeats(
    tmp_path: Path,
) -> None:
    home, file, clock = Home(tmp_path), tmp_path / "alerts.jsonl", Clock()
    with receiver() as there:
        there.answers = 503
        config = Config(alerts_file=str(file), alerts_webhook=f"http://127.0.0.1:{there.port}/")
        sending = AlertSender(home, ME, channels_of(config, unexpected_tor), QUIET, clock)
        pauses = []
        for number in range(15):
            queue_alert(home, Alert(f"Number{number}", "it is so"))
            sending.flush()
            assert len(lines(file)) == number + 1
            pauses.append(sending._next["webhook"] - clock.now)
            clock.now = sending._next["webhook"]
        assert pauses[:4] == [15, 30, 60, 120]
        assert pauses[-1] == PAUSE_MOST_S
        there.answers = 200
        again = AlertSender(home, ME, channels_of(config, unexpected_tor), QUIET, clock)  # the node restarted
        again.flush()
        again.flush()
        assert there.names() == [f"Number{number}" for number in range(15)]
        assert len(there.posts) == 1
    assert len(lines(file)) == 15
    assert all(one.told for one in load_alerts(home))


def test_refused_alerts_hold_back_no_others_and_are_retried_in_turn(tmp_path: Path) -> None:
    home, clock = Home(tmp_path), Clock()
    names = [f"Number{number}" for number in range(20)]
    with receiver() as there:
        there.refuses = lambda body: len(body) > 2_000 or b"Bad" in body
        config = Config(alerts_webhook=f"http://127.0.0.1:{there.port}/")
        sending = AlertSender(home, ME, channels_of(config, unexpected_tor), QUIET, clock)
        for name in ("Bad1", "Bad2", *names):
            queue_alert(home, Alert(name, "it is so"))
        sending.flush()
        assert there.names() == names
        requests = there.requests
        queue_alert(home, LATE)
        for _ in range(3):
            sending.flush()
        assert (there.names()[20:], there.requests) == (["BackupLate"], requests + 1)
        assert "HTTP 400: check alerts.format" in load_failures(tmp_path)["alerts.send"]
        for refuses, expected in ((lambda body: b"Bad1" in body, ["Bad2"]), (lambda _body: False, ["Bad2", "Bad1"])):
            there.refuses = refuses
            for _ in range(2):
                clock.now += PAUSE_MOST_S
                sending.flush()
            assert there.names()[21:] == expected
    assert (load_alerts(home, "json"), load_failures(tmp_path)) == ([], {})


def test_onion_webhook_is_reached_by_name_through_the_nodes_tor(tmp_path: Path) -> None:
    onion = "b" * 56 + ".onion"
    with receiver() as there, socks_to(there.port, tmp_path) as (socks, asked):
        config = Config(alerts_webhook=f"http://{onion}/hook")
        queue_alert(Home(tmp_path), LATE)
        AlertSender(Home(tmp_path), ME, channels_of(config, lambda: socks), QUIET).flush()
        assert (asked, there.names()) == ([onion], ["BackupLate"])


def test_without_channels_newest_alerts_are_kept_and_never_sent_late(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = Home(tmp_path)
    monkeypatch.setattr(alerts, "KEPT_MAX", 5)
    for number in range(8):
        queue_alert(home, Alert(f"Number{number}", "it is so"))
    (tmp_path / "alerts" / "kept" / "0.json").write_text("{")
    AlertSender(home, ME, {}, QUIET).flush()
    assert [one.alert.alert for one in load_alerts(home)] == [f"Number{number}" for number in range(3, 8)]
    with receiver() as there:
        config = Config(alerts_webhook=f"http://127.0.0.1:{there.port}/")
        AlertSender(home, ME, channels_of(config, unexpected_tor), QUIET).flush()
        assert there.posts == []


def test_each_alert_is_one_line_and_a_torn_line_affects_no_other(tmp_path: Path) -> None:
    file, says = tmp_path / "alerts.jsonl", 'a "label"\nof\u2028mine \ud800 </script>'
    file.write_text('{"alert": "Torn')
    queue_alert(Home(tmp_path), Alert("Text", says))
    AlertFile(str(file)).send([one.alert for one in load_alerts(Home(tmp_path))], ME)
    torn, line = file.read_text().split("\n", 1)
    assert torn == '{"alert": "Torn'
    assert line.count("\n") == 1
    assert json.loads(line)["says"] == says.replace("\ud800", "?")
    with pytest.raises(UnavailableError, match="is not a regular file"):
        AlertFile("/dev/null").send([LATE], ME)


ANYTHING = st.recursive(
    st.none() | st.booleans() | st.floats() | st.integers() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(NAMES) | st.text(), inner, max_size=9),
    max_leaves=20,
)


@settings(max_examples=examples(20))
@given(st.dictionaries(st.sampled_from(NAMES), ANYTHING).map(json.dumps).map(str.encode) | st.binary(max_size=200))
def test_garbage_in_the_alert_directory_is_tolerated(data: bytes) -> None:
    with TemporaryDirectory() as folder:
        home = Home(Path(folder))
        (home.alerts / "kept").mkdir(parents=True)
        for name in ("kept/1.json", "watched"):
            (home.alerts / name).write_bytes(data)
        assert {type(one) for one in load_alerts(home)} <= {StoredAlert}
        assert isinstance(load_health_state(home), HealthState)


@pytest.mark.parametrize(
    "url", ["http://hooks.example/x", "http://192.0.2.7/", "http://a.onion/", "http://127.0.0.1.example/", "http://me@127.0.0.1/"]
)  # fmt: skip
def test_webhook_that_bypasses_tor_is_rejected(url: str, tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(f"[alerts]\nwebhook = '{url}'\n")
    with pytest.raises(UsageError, match=r"alerts\.webhook .* alerts leave this machine only through tor"):
        Home(tmp_path).config()


def test_recovered_channel_is_notified_of_dropped_alerts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home, clock, file = Home(tmp_path), Clock(), tmp_path / "absent" / "alerts.jsonl"
    monkeypatch.setattr(alerts, "WAITING_MAX", 3)
    sending = AlertSender(home, ME, {"file": AlertFile(str(file))}, QUIET, clock)
    for number in range(8):
        queue_alert(home, Alert(f"Number{number}", "it is so"))
        sending.flush()
        clock.now += PAUSE_MOST_S
    file.parent.mkdir()
    sending.flush()
    assert [line["alert"] for line in lines(file)] == ["AlertsDropped", "Number5", "Number6", "Number7"]
