"""`lucid-node store`: moving the records to a MongoDB cluster and back."""

from pathlib import Path
from unittest.mock import ANY

import pytest

from tests import mongod
from tests.mongod import shared_cluster
from tests.node.command_line import Typed
from tests.node.store.mongo_homes import url

# In conftest.py, these fixtures would make every test under tests/node import pymongo.
__all__ = ["shared_cluster", "url"]
pytestmark = [pytest.mark.component, pytest.mark.extended, pytest.mark.usefixtures("shared_cluster")]


def test_commands_work_after_moving_records_to_cluster(url: str, typed: Typed, recorded: str) -> None:
    nothing = {"moving": None, "trouble": "", "chunks_elsewhere": 0, "chunks_to_remove": 0, "chunks_in_old_versions": 0}
    assert typed("store", "status")[:2] == (0, {"at": "", "rows": ANY, **nothing})
    code, result, _ = typed("store", "move", "--to", url)
    assert (code, result["at"], result["brought"] > 5) == (0, url, True)
    assert typed("store", "status")[:2] == (0, {"at": url, "rows": ANY, **nothing})
    assert typed("verify", recorded)[1]["complete"]
    assert typed("label", recorded, "Monday")[0] == 0
    assert typed("store", "drop", url)[0] == 2, "it is in use"
    assert typed("store", "move", "--to", f"{url}&appname=other")[0] == 2, "that is another place"
    assert typed("store", "move", "--back")[1]["was"] == url
    assert typed("store", "move", "--back")[0] == 2
    assert typed("sessions")[1]["sessions"][0]["label"] == "Monday"
    assert typed("store", "drop", url)[0] == 0
    assert typed("store", "adopt", url)[0] == 3, "nothing is there any more"
    assert typed("store", "cluster", url)[1]["orders"][0].startswith("sh.enableSharding")


def test_records_are_queued_while_cluster_is_down(
    typed: Typed, home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.sessions.recording.recorder_api.PATIENCE_S", 0.0)
    with mongod.servers() as made:
        url = made.replica_set("rs", range(mongod.PORT, mongod.PORT + 1)).format("lucid")
        assert typed("store", "move", "--to", url)[0] == 0
        made.kill(mongod.PORT)
        (tmp_path / "input").write_bytes(bytes(100_000))
        code, result, stderr = typed("record", "--input", tmp_path / "input")
        assert (code, result["complete"]) == (0, True)
        assert "records are queued in" in stderr
        assert "does not respond" in typed("store", "status")[1]["trouble"]
        made.mongod(mongod.PORT, "--replSet", "rs")
        with made.client(mongod.PORT) as asked:
            mongod.until("primary", lambda: asked.admin.command("hello")["isWritablePrimary"])
        assert typed("recover")[0] == 0
        assert typed("verify", result["session"])[1]["complete"]
