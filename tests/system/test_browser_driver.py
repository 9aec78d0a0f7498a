"""The driver in tests/browser.py returns from a navigation only when the page has loaded."""

import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.browser import firefox

pytestmark = pytest.mark.system

PAGE = b"""<!doctype html><script>
const keepAddress = () => history.replaceState(null, "", location.href)
keepAddress()
addEventListener("pageshow", keepAddress)
</script><img src="/picture">"""
"""Rewrites its address at the same moments as the player."""


class SlowSite(BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(0.3)
        self.send_response(200)
        self.send_header("content-type", "text/html")
        self.send_header("cache-control", "no-store")
        self.end_headers()
        self.wfile.write(PAGE)


@pytest.fixture
def origin():
    with ThreadingHTTPServer(("127.0.0.1", 0), SlowSite) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


async def test_firefox_waits_for_a_page_that_rewrites_its_address(origin):
    state = "return [location.pathname, document.readyState]"
    async with firefox() as tab:
        await tab.show(f"{origin}/first")
        await tab.show(f"{origin}/second")
        assert await tab.run(state) == ["/second", "complete"]
        await tab.reload()
        assert await tab.run(state) == ["/second", "complete"]
