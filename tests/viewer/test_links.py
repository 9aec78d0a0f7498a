"""The viewer and `connect` read the same links, as messengers and mail programs pass them on."""

import json
import subprocess
from urllib.parse import quote

import pytest

from node.exits import UsageError
from node.sharing.links.link import Link, is_link, read_link
from node.tor.onion import onion_of
from tests.page.build import NODE
from tests.viewer.build import bundle

LINK = Link(f"{onion_of(bytes(range(32)))}.onion", bytes(range(100, 116)), bytes(range(200, 216)))
URL = LINK.text()
FOUND = f"{LINK.address} {LINK.secret.hex()} {LINK.fingerprint.hex()}"
INCOMPLETE = "this is not a complete link: copy all of it, including the 52 characters after #"
TYPO = "the link's onion address contains a typo: copy the link again"
EXAMPLES = {
    "plain": (URL, FOUND),
    "in brackets": (f"<{URL}>.", FOUND),
    "in a sentence": (f"It is 100% safe: open {URL} today", FOUND),
    "in typographic quotes": (f"\u201c{URL}\u201d", FOUND),
    "Markdown": (f"[http://{LINK.address}/]({URL})", FOUND),
    "wrapped and quoted": (f"> {URL[:70]}\r\n> {URL[70:]}", FOUND),
    "wrapped, in the address bar": (f"{URL[:90]}%20{URL[90:]}", FOUND),
    "invisible characters": (f"{URL[:30]}\u200b{URL[30:90]}\u00ad{URL[90:]}", FOUND),
    "invisible characters, in the address bar": (f"{URL[:90]}%E2%80%8B{URL[90:]}", FOUND),
    "upper case": (URL.upper(), FOUND),
    "no scheme": (URL.removeprefix("http://"), FOUND),
    "https": (URL.replace("http", "https", 1), FOUND),
    "no slash": (URL.replace("/#", "#"), FOUND),
    "the default port": (URL.replace("/#", ":80/#"), FOUND),
    "escaped #": (URL.replace("#", "%23"), FOUND),
    "twice escaped #": (URL.replace("#", "%2523"), FOUND),
    "a query after it": (f"{URL}?utm_source=x", FOUND),
    "a query after an escaped #": (URL.replace("#", "%23") + "?utm_source=x&y=%", FOUND),
    "a query before the #": (URL.replace("#", "?fbclid=x_1&y#"), FOUND),
    "inside a redirection": (f"https://links.example/?url={quote(URL, safe='')}&data=05%7C", FOUND),
    "after another address": (f"http://{onion_of(bytes(32))}.onion/ or {URL}", FOUND),
    "cut short": (URL[:-1], INCOMPLETE),
    "cut short, with a query": (f"{URL[:-3]}?utm_source=x", INCOMPLETE),
    "no fragment": (URL.partition("#")[0], INCOMPLETE),
    "another kind of host": (URL.replace(".onion", ".example"), INCOMPLETE),
    "a typo in the address": (URL.replace("//a", "//b"), TYPO),
}


@pytest.mark.parametrize(("text", "outcome"), EXAMPLES.values(), ids=EXAMPLES)
def test_connect_reads_the_example(text: str, outcome: str) -> None:
    assert is_link(text)
    try:
        link = read_link(text)
        found = f"{link.address} {link.secret.hex()} {link.fingerprint.hex()}"
    except UsageError as error:
        found = str(error)
    assert found == outcome


@pytest.mark.component
def test_viewer_reads_the_examples() -> None:
    module = bundle("link/address.ts", "--format=iife", "--global-name=viewer")
    script = f"""{module}
        const hex = bytes => Buffer.from(bytes).toString("hex")
        for (const text of {json.dumps([text for text, _ in EXAMPLES.values()])})
          try {{
            const link = viewer.parseLink(text)
            console.log(link.host, hex(link.secret), hex(link.ownerPrefix))
          }} catch (error) {{ console.log(error.message) }}"""
    lines = subprocess.run([NODE], input=script, check=True, capture_output=True, text=True).stdout.splitlines()
    assert dict(zip(EXAMPLES, lines, strict=True)) == {name: outcome for name, (_, outcome) in EXAMPLES.items()}
