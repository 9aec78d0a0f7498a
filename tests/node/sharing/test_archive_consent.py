"""A guest by node is asked before anything is signed if the recording goes to an archive."""

import json
from unittest.mock import AsyncMock

import trio
import trio.testing

from node.sharing.connections.entrance import recording_notice
from node.sharing.guest.viewer import Visit
from node.sharing.protocol import SharingMessage, SharingMessageKind
from tests.node.sharing.served_viewer import INVITATION
from tests.pipeline.sessions import terms


async def test_the_guest_sees_the_name_of_the_archive_before_the_node_signs():
    printed, page = [], AsyncMock()
    visit = Visit(None, INVITATION, printed.append, trio.sleep_forever)
    visit.sign_consent, visit._send_to_desktop = AsyncMock(return_value=b""), AsyncMock()
    notice = recording_notice(terms().opening, b"", ["Office\x1b[2J"]) | {"session": INVITATION.session.hex()}
    async with trio.open_nursery() as nursery:
        message = SharingMessage(SharingMessageKind.TERMS, json.dumps(notice).encode())
        nursery.start_soon(visit._from_desktop, message, page, None)
        await trio.testing.wait_all_tasks_blocked()
        (name,) = json.loads(page.send_message.call_args.args[0][1:])["archives"]
        assert name.startswith("Office")
        assert f"goes to the archive “{name}”" in printed[-1]
        assert "\x1b" not in "".join(printed)
        assert not visit.sign_consent.called
        visit.agreed.set()
    assert visit.sign_consent.called
