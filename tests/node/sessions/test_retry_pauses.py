"""The pauses before an index page or a refused download audit is tried again, in virtual time."""

from itertools import pairwise
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from node.net.swarm import PeerRejectedError
from node.sessions.index.sync import IndexSync
from node.sessions.replicas import download_audit
from node.sessions.replicas.download_audit import DownloadAudit, DownloadOutcome

ME, PEER = b"m" * 32, b"p" * 32


async def test_missing_index_page_is_fetched_again_with_backoff(tmp_path, monkeypatch, autojump_clock):
    monkeypatch.setattr("node.runtime.calendar_waits.uptime_ms", lambda: trio.current_time() * 1000)
    attempts = []

    async def scan(*_):
        yield ("entry", 0, PEER), b"key"

    async def read_device(*_):
        attempts.append(trio.current_time())
        return 0, len(attempts) % 4 == 0

    reader = Mock(read_device=read_device)
    exchange = Mock(observe=AsyncMock(return_value=None), recall=AsyncMock(), roster=AsyncMock(has_proved_key=Mock()))
    annotations = Mock(key_ids=[b"key"])
    sync = IndexSync(ME, Mock(), Mock(scan=scan), AsyncMock(), annotations, reader, exchange, Mock(), tmp_path)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sync._merge_remote_edits)
        await trio.sleep(100)
        sync._note(PEER, b"a later entry")
        await trio.sleep(100)
        nursery.cancel_scope.cancel()
    pauses = [later - earlier for earlier, later in pairwise(attempts)]
    assert pauses == pytest.approx([5, 10, 20, 65, 5, 10, 20], abs=0.01)


@pytest.mark.parametrize(("epoch_s", "pause_s"), [(3600, 5), (10, 0.1)])
async def test_download_audit_pauses_after_a_refusal(epoch_s, pause_s, monkeypatch, autojump_clock):
    monkeypatch.setattr(download_audit, "fetch", AsyncMock(side_effect=PeerRejectedError("refused")))
    audit = DownloadAudit(ME, Mock(), Mock(), Mock(), epoch_s, Mock(), Mock())
    began = trio.current_time()
    assert await audit._download(PEER, Mock()) is DownloadOutcome.REFUSED
    assert trio.current_time() - began == pytest.approx(pause_s)
