"""The pages of a session that is on another paired device."""

from consensus.ids import Millis, NodeId, SessionId
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.index.annotation_api import AnnotationApi
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_for_writing
from node.store.index_entry import Whereabouts
from node.wallet.new_home import create_home
from tests.node.web.clients import csrf_of, served, signed_in

SESSION = SessionId(b"s" * 32)


async def test_its_page_says_where_it_is_and_that_a_hold_is_only_requested(tmp_path):
    secrets = create_home(home := Home(tmp_path / "home"), None)
    (daemon := Home(tmp_path / "daemon")).path.mkdir()  # a process cannot both write and read one store
    where = Whereabouts(NodeId(bytes(32)), "<laptop>", 83_000, b"").to_bytes()
    for each in (home, daemon):
        async with open_for_writing(each, Config(), secrets) as opened:
            index = Annotations(opened.store, opened.chunks, secrets)
            await index.edit(lambda index: index.start(SESSION, Millis(1_700_000_000_000), where))
    address = f"/sessions/{SESSION.hex()}"
    async with open_for_writing(daemon, Config(), secrets) as opened, served(home.path) as (client, accounts, node):
        del node.control.calls["label"], node.control.calls["bookmarks"], node.control.calls["annotations"]
        index = Annotations(opened.store, opened.chunks, secrets)
        AnnotationApi(opened.store, index, lambda: Millis(5)).register(node.control)
        await signed_in(client, accounts)
        form = await client.get(f"{address}/hold")
        await client.post(address, data={"do": "hold", "reason": "case 17", "csrf": csrf_of(form)})
        library, page, export = [await client.get(path) for path in ("/sessions", address, f"{address}/export")]
    assert "protected only once that device has confirmed" in form.text
    for text in (library.text, page.text):
        assert all(words in text for words in ("&lt;laptop&gt;", "1:23", "hold requested"))
    assert (page.status_code, "case 17" in page.text) == (200, True)
    assert (export.status_code, "on another of your devices" in export.text) == (404, True)
