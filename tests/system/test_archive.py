"""Workstations with their own keys deliver to one archive, whose owner works only in the browser."""

import shutil
import zipfile
from io import BytesIO

import pytest
import trio

from node import api
from node.virtual_desktops.x_server import virtual_display
from node.web.accounts import Accounts
from pipeline.child import child
from tests.browser import browser, downloaded
from tests.node.proofs.long_recordings import record_crashed
from tests.pipeline.packagings import zipped
from tests.system.homes import Homes, poll_until, typed, typed_here, verified_as_final
from tests.system.standalone_node import VAULT_PHRASE, daemon, signed_in, standalone, with_web_ui
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]
PHRASE = "a passphrase for the lawyer"


def key_of(home):
    return home.node_id.read_text().strip()


def plain(folder, name):
    typed_here(folder / name, "init", "--insecure-plaintext-keys")
    return api.Home(folder / name)


async def record_word(home, word):
    async with virtual_display(640, 240) as display:
        terminal = ["xterm", "-display", display, "-fa", "DejaVu Sans Mono", "-fs", "24", "-hold", "-e", "echo", word]
        async with child(terminal):
            shown = ["xdotool", "search", "--sync", "--onlyvisible", "--class", "xterm"]
            await trio.run_process(["env", f"DISPLAY={display}", *shown], capture_stdout=True)
            return (await typed(home.path, "record", "--display", display, "--duration", "4s"))["session"]


async def test_a_word_from_the_screen_of_a_wiped_workstation_leads_to_an_exhibit(node_folder, tmp_path):
    office, drop = standalone(node_folder, "office"), node_folder / "drop"
    office.write_settings({"search_index": True})
    drop.mkdir()
    ann, bob, eve = (plain(node_folder, name) for name in ("ann", "bob", "eve"))
    for home in (ann, bob, eve):
        typed_here(home.path, "archive", "add", key_of(office), "--to", str(drop), "--name", "Office")
    async with daemon(with_web_ui(ann), ""):
        session = await record_word(ann, "marmalade")
        await awaited("a parcel, without a command", lambda: any(drop.glob("*/parcels/*")))
    for home in (bob, eve):
        await typed(home.path, "record", "--input", "/etc/passwd")
        await typed(home.path, "archive", "send")
        typed_here(office.path, "archive", "accept", home.path.name, key_of(home), "--from", str(drop))
    uploaded = tmp_path / "earlier.html"
    (tmp_path / "phrase").write_text(PHRASE)
    await typed(bob.path, "record", "--input", "/etc/passwd")
    playable = ("--playable", "--playable-passphrase-file", str(tmp_path / "phrase"))
    await typed(bob.path, "export", "last", *playable, "--in-page", "--out", str(uploaded))
    signer = key_of(ann)
    shutil.rmtree(ann.path)

    async with daemon(office, ""), browser("chromium", tmp_path) as page:
        site = f"http://{office.config().web_listen}"
        await page.show(f"{site}/link/{Accounts(office.web).create_link('operator')}")
        await page.press("main button")
        await page.says("Library")
        await page.show(f"{site}/settings/archive")
        await page.press("#accept summary")
        await page.send("/settings/archive/accept", name="ann", key=signer, to=str(drop), vault=VAULT_PHRASE)
        await page.says("Collecting from ann")
        await poll_until(office.path, lambda status: status["sessions"] == 3)

        async def is_found():
            await page.show(f"{site}/search?q=marmalade")
            return await page.run(f"return !!document.querySelector('main a[href*=\"{session}\"]')")

        await awaited("the word in the search", is_found)
        await page.press(f'main a[href*="{session}"]')
        await page.says("recorded by ann")
        await awaited("a picture", lambda: page.run("return document.querySelector('video')?.videoWidth > 0"))
        await page.show(f"{site}/sessions/{session}/hold")
        await page.send(f"/sessions/{session}", reason="case 17")
        await awaited("the next page", lambda: page.run("return !location.pathname.endsWith('/hold')"))
        await page.says("on legal hold")
        await page.show(f"{site}/sessions/{session}/export")
        await page.press("[name=exhibit]")
        await page.send(f"/sessions/{session}/export", passphrase=PHRASE, again=PHRASE)
        exhibit = await downloaded(tmp_path, "*Exhibit.zip")

        await page.show(f"{site}/import")
        await page.choose("[name=file]", uploaded)
        await page.send("/import", passphrase="not the passphrase")
        await page.says("This passphrase is wrong.")
        await page.send("/import", passphrase=PHRASE)
        await page.says("Imported. Compare this fingerprint")
        await page.says("recorded by bob")
        await page.press('main a[href$="/export"]')
        await page.send(await page.run("return location.pathname"), passphrase=PHRASE, again=PHRASE)
        raw_data = await downloaded(tmp_path, "Lucid*.html")
        await typed(eve.path, "record", "--input", "/etc/passwd")
        await typed(eve.path, "archive", "send")
        before = (await typed(office.path, "status"))["sessions"]
        await page.show(f"{site}/settings/archive")
        await page.press("section:last-of-type summary")
        await page.fill("section:last-of-type form", vault=VAULT_PHRASE)
        await page.press("section:last-of-type form button")
        await awaited("the removal", lambda: not (office.archive / "from" / key_of(eve)).exists())
        assert (await typed(office.path, "status"))["sessions"] == before + 1, "it has collected first"
        async with signed_in(office, "auditor") as client:
            assert (await client.post("/import", content=bytes(100_000))).status_code == 403
            del client.headers["x-csrf"]
            assert (await client.post("/import", content=bytes(100_000))).status_code == 413
    request = api.VerifyRequest(exhibit, signer, ("signer",), passphrase_file=str(tmp_path / "phrase"))
    result = api.verify(request, api.Home(tmp_path / "outsider"))
    assert (result.ok, bool(result.exhibit.video_sha256)) == (True, True)
    request = api.VerifyRequest(raw_data, key_of(bob), ("signer",), with_keys=True, passphrase_file=playable[-1])
    assert api.verify(request, api.Home(tmp_path / "outsider")).ok


async def test_the_web_ui_reports_a_changed_exhibit_and_exports_its_crashed_recording_whole(node_folder, tmp_path):
    office, ann = standalone(node_folder, "office"), plain(node_folder, "ann")
    made = await trio.to_thread.run_sync(record_crashed, ann)
    await typed(ann.path, "export", "last", "--exhibit", "--to", key_of(office), "--out", str(tmp_path / "a.zip"))
    with zipfile.ZipFile(tmp_path / "a.zip") as archive:
        files = {name: archive.read(name) for name in archive.namelist()}
    async with daemon(office, ""), signed_in(office, "operator") as client:

        async def answer_to(file):
            return (await client.post("/import", content=file, follow_redirects=True)).text

        assert "Unpack it or save its attachment" in await answer_to(b"7z\xbc\xaf" + bytes(100))
        assert "The exhibit was changed" in await answer_to(zipped((files | {"video.mp4": b"other"}).items()))
        unchanged = await answer_to(zipped(files.items()))
        assert "in the library already" in unchanged
        assert "The exhibit was" not in unchanged
        form = {"passphrase": PHRASE, "again": PHRASE, "exhibit": "1"}
        address = f"/sessions/{made.opening.session.hex()}/export"
        with zipfile.ZipFile(BytesIO((await client.post(address, data=form)).content)) as forwarded:
            assert (forwarded.read("lucid-exhibit"), forwarded.read("video.mp4")) == (b"3\n", files["video.mp4"])
        in_old_format = await client.post(address, data=form | {"old_exhibit": "1"})
        assert "export it in the current format" in in_old_format.text


async def test_anchors_follow_a_recording_and_are_in_the_exports_of_an_archive_without_a_network(node_folder):
    homes, office = Homes(node_folder), plain(node_folder, "office")
    homes.make(range(1), "slot_s=1", "hour_slots=3", "era_hours=3", "rank_ms=100", "vote_ms=650")
    ann = api.Home(homes.path(0))
    (node_folder / "drop").mkdir()
    typed_here(ann.path, "archive", "add", key_of(office), "--to", str(node_folder / "drop"))
    typed_here(office.path, "archive", "accept", "ann", key_of(ann), "--from", str(node_folder / "drop"))

    def exchange():
        for home, command in ((ann, "send"), (office, "collect"), (ann, "send")):
            typed_here(home.path, "archive", command)

    session = (await typed(ann.path, "record", "--input", "/etc/passwd"))["session"]
    await trio.to_thread.run_sync(exchange)
    assert (await typed(office.path, "verify", session))["anchored"] == "none"
    async with homes.daemon(0):
        final = await verified_as_final(ann.path, session)
    await trio.to_thread.run_sync(exchange)
    assert (await typed(office.path, "verify", session, "--require", "final"))["closed"] == final["closed"]
    await typed(office.path, "export", session, "--anchored", "--out", str(node_folder / "proof.tar"))
    await typed(
        node_folder / "auditor",
        "verify",
        str(node_folder / "proof.tar"),
        "--network",
        str(ann.network),
        "--require",
        "final",
    )
    assert not any(ann.archive.glob("changed/*/*"))

    other = plain(node_folder, "other")
    await typed(ann.path, "export", session, "--to", key_of(other), "--out", str(node_folder / "bundle.tar"))
    assert (await typed(other.path, "import", str(node_folder / "bundle.tar")))["anchored"] == "unchecked"
    await typed(other.path, "import", str(node_folder / "bundle.tar"), "--network", str(ann.network))
    await typed(other.path, "verify", session, "--require", "final")
