"""Exports from when the first guest joined: the admission is kept, and the owner's screen before it is not."""

import json
import re
import zipfile
from dataclasses import replace
from io import BytesIO
from pathlib import Path

import pytest

from consensus.signing import KeyPair
from node import api
from node.exits import UsageError
from node.proofs.excerpt_plan import plan_excerpt
from node.proofs.excerpt_selection import ExcerptSelection
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Stream
from tests.node.proofs import long_recordings
from tests.node.proofs.long_recordings import ORIGIN, markers, opened, record_desktop
from tests.node.web.clients import PHRASE, signed_in
from tests.node.web.served_recording import recorded
from tests.pipeline.sessions import terms

pytestmark = pytest.mark.component
GUEST = KeyPair.from_seed(bytes(32))
EXPORT = ("export", "last", "--exhibit", "--playable-passphrase-file", "passphrase")
ENTRY = ["wait", "name", "admit", "allow", "guest"]


def event(second, kind, **fields):
    at = round(1000 * second)
    return at, line(kind, ORIGIN + at, **fields)


def visit(*others):
    """Return the options of a recording whose guest agrees at 0:25 and joins at 0:45, a second before a keyframe."""
    node = GUEST.public.hex()
    events = [
        event(0, "start"),
        event(12, "focus", title="Inbox"),
        event(14, "key", n={"char": 9}, w=1000),
        event(25, "wait", node=node),
        event(25.1, "name", node=node, name="Ann"),
        event(45, "admit", node=node, level="control"),
        event(45.1, "allow", node=node, right="keyboard"),
        event(45.2, "guest", node=node, watches=False),
        event(62, "focus", title="Printer"),
    ]
    return {"seconds": 70, "key_s": 23, "guest": GUEST, "events": [*events, *others]}


@pytest.fixture(autouse=True)
def _without_other_events(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(long_recordings, "_trail", lambda *_: ())


def kinds(trail):
    return [json.loads(text)["k"] for text in trail.splitlines() if text.strip()]


@pytest.mark.parametrize(
    ("others", "withhold", "disclosed", "limits"),
    [
        ([], (), [*ENTRY, "focus"], ()),
        ([event(35, "button", n={"1": 1}, w=1000)], (), [*ENTRY, "focus"], ()),
        ([event(44, "button", n={"1": 1})], (), [*ENTRY[:2], "button", *ENTRY[2:], "focus"], ("earlier_activity",)),
        ([event(24, "focus", title="Inbox")], (), [*ENTRY[2:], "focus"], ("partial_admission",)),
        ([event(44, "file", path="/home/Inbox")], (), [*ENTRY[:2], "focus"], ("partial_admission",)),
        ([], ((24_000, 26_000),), [*ENTRY[2:], "focus"], ("partial_admission",)),
    ],
)
def test_admission_is_kept_as_far_as_the_trail_can_be_cut(others, withhold, disclosed, limits):
    made = record_desktop(**visit(*others))
    plan = plan_excerpt(opened(made), made.manifest, ExcerptSelection(withhold=withhold, from_admission=True))
    content = {stream: b"".join(plan.content.parts(stream)) for stream in Stream}
    assert (kinds(content[Stream.AUDIT]), plan.limits) == (disclosed, limits)
    assert b"Inbox" not in content[Stream.AUDIT]
    assert min(markers(Stream.VIDEO, content[Stream.VIDEO])) == 46_000
    assert min(markers(Stream.SOUND, content[Stream.SOUND])) >= 46_000


def test_export_names_the_wait_and_leaves_it_out_on_request(home, typed):
    record_desktop(home=api.Home(home), **visit())
    _, whole, warnings = typed(*EXPORT, "--out", "whole.zip")
    assert whole["before_guest_ms"] == 45_000
    assert re.search("before the first guest joined at 0:45: .* --from-admission", warnings)
    _, part, warnings = typed(*EXPORT, "--from-admission", "--out", "visit.zip")
    assert (part["excerpt"]["disclosed"]["video"], "--from-admission" in warnings) == ([[46_000, 70_000]], False)
    trail = zipfile.ZipFile("visit.zip").read("trail.jsonl")
    assert kinds(trail) == [*ENTRY, "focus"]
    assert typed("verify", "visit.zip", "--excerpt", "--passphrase-file", "passphrase")[0] == 0


def test_sessions_without_a_guest_and_versions_of_exhibits(home, typed):
    record_desktop(home=api.Home(home), **visit() | {"seconds": 5, "guest": None, "events": [event(0, "start")]})
    assert "no guest was admitted" in typed(*EXPORT, "--from-admission", "--out", "a.zip")[1]["error"]
    assert "add --exhibit" in typed("export", "last", "--exhibit-version", "1", "--out", "a.zip")[1]["error"]
    with pytest.raises(UsageError, match="exhibit_version must be 1, 2 or 3"):
        api.export(api.Home(home), api.ExportRequest("last", "a.zip", exhibit=True, exhibit_version=4))
    assert not Path("a.zip").exists()
    for name, options in (("1.zip", ("--exhibit-version", "1")), ("2.zip", ())):
        assert "before_guest_ms" not in typed(*EXPORT, *options, "--out", name)[1]
        assert version_of(name) == int(name[0])


def version_of(file):
    return int(zipfile.ZipFile(file).read("lucid-exhibit"))


async def test_export_page_offers_an_exhibit_from_the_admission(tmp_path, monkeypatch):
    def video_terms(*names, **options):
        params = terms(*names, **options)
        return replace(params, opening=replace(params.opening, codec="H.264"))

    monkeypatch.setattr(long_recordings, "terms", video_terms)
    async with recorded(tmp_path / "node", **visit(event(44, "button", n={"1": 1}))) as (client, accounts, session):
        await signed_in(client, accounts)
        page = (await client.get(f"{session}/export")).text
        assert "before the first guest joined at 0:45" in page
        assert "This recording has no independent timestamps" in page
        preview = (await client.get(re.search('href="([^"]*)">Export from when the guest joined', page)[1])).text
        assert ["cut only every ten seconds" in preview, "Inbox" in preview] == [True, False]
        form = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', preview))
        form |= {"passphrase": PHRASE, "again": PHRASE, "exhibit": "1"}
        assert (await client.post(f"{session}/excerpt", data=form)).status_code == 409
        for version, choice in ((2, {}), (1, {"old_exhibit": "1"})):
            answer = await client.post(f"{session}/excerpt", data=form | choice | {"accept_limits": "1"})
            assert version_of(BytesIO(answer.content)) == version
            trail = zipfile.ZipFile(BytesIO(answer.content)).read("trail.jsonl")
            assert ({*ENTRY} <= {*kinds(trail)}, b"Inbox" in trail) == (True, False)
