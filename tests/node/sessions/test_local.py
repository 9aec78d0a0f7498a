"""The part of a data directory that session code receives."""

from pathlib import Path

import pytest
from blake3 import blake3

from consensus.ids import Digest
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading


def test_local_chunks_stay_readable_while_the_settings_are_invalid(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    home.create()
    digest = Digest(blake3(b"sealed").digest())
    LocalSessions.of(home).open_chunks_with_quota().put(digest, memoryview(b"sealed"))
    home.settings.write_text("[store")
    local = LocalSessions.of(home)
    assert local.open_chunks().read(digest) == b"sealed"
    with pytest.raises(UsageError, match="not a valid settings file"):
        local.open_chunks_with_quota()


def test_data_directory_is_checked_only_when_its_records_are_opened(tmp_path: Path) -> None:
    local = LocalSessions.of(Home(tmp_path / "absent"))
    with pytest.raises(UnavailableError, match="not a data directory yet") as refusal, open_for_reading(local.records):
        pass
    assert f"`lucid-node backup restore {tmp_path / 'absent'} --from BACKUP`" in str(refusal.value)
