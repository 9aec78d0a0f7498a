"""`verify` vouches for the pages of all releases and for no other, and calls no unreadable packaging NOT VALID."""

import json
import re
import subprocess
import zipfile
from email.message import EmailMessage
from pathlib import Path

import pytest

from node import api
from node.cli import main
from node.home import data_directory
from node.sessions.export.proof_page import empty_page, page_beside, page_with
from pipeline.proofs import html_page
from pipeline.proofs.packaging import unpack_bundle
from pipeline.proofs.released_pages import (
    BANNER_CHARACTERS_MAX,
    BANNER_ELEMENTS_MAX,
    check_page,
    page_digest,
    released_digests,
)
from tests.pipeline import visits
from tests.pipeline.packagings import zipped
from tests.pipeline.pages import filled, layouts, released_page
from tests.pipeline.sessions import archived, small

ROOT = Path(__file__).parents[2]
CHANGELOG = (ROOT / "CHANGELOG.md").read_text()
BUNDLE = archived(small().parts())
COMMITS = {
    "0.2.0": "7bd35fb",
    "0.3.0": "c0da4dcd",
    "0.4.0": "38064ca7",
    "0.5.0": "b153a452",
    "0.6.0": "5c5cfbeb",
    "0.7.0": "684557a2",
}
BANNER = b'<div style="background:#FFEB9C; border:solid #9C6500 1.0pt; padding:2pt"><b>CAUTION:</b> external</div>'
SCRIPT = b"<script>answers.textContent = 'I deleted your backups'</script>"


def in_body(page: bytes, added: bytes) -> bytes:
    return page.replace(b"<body>", b"<body>" + added, 1)


@pytest.fixture
def verify(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(name: str, content: bytes, *options: str) -> tuple[int, list[str]]:
        Path(name).write_bytes(content)
        code = main(["--home", "none", "verify", *options, name])
        return code, capsys.readouterr().out.splitlines()

    return run


@pytest.mark.parametrize("layout", ["released", "current"])
def test_harmless_changes_keep_the_bundle_and_the_page_genuine(layout):
    page = filled(layouts()[layout], BUNDLE)
    copies = [
        page,
        page.replace(b"\n", b"\r\n"),
        b"\xef\xbb\xbf" + page,
        page.decode().encode("utf-16"),
        b"\xfe\xff" + page.decode().encode("utf-16-be"),
        b"\r\n\r\n<!-- saved from url=(0014)about:internet -->\r\n" + page,
        b"[EXTERNAL] Take care.\n" + page,
        BANNER + page,
        in_body(page, BANNER),
        page + b"<hr><p>Scanned for viruses</p>",
        in_body(page, b"<br>" * BANNER_ELEMENTS_MAX + b"x" * BANNER_CHARACTERS_MAX),
    ]
    for number, copy in enumerate(copies):
        assert unpack_bundle(memoryview(copy)).data == BUNDLE, number
        assert check_page("a", memoryview(copy)).is_released, number
    assert check_page("a", memoryview(page)).banner == ""
    assert check_page("a", memoryview(in_body(page, BANNER))).banner == "CAUTION: external"


@pytest.mark.parametrize("layout", ["released", "current"])
def test_nothing_that_could_run_restyle_or_cover_is_vouched_for(layout):
    page = filled(layouts()[layout], BUNDLE)
    additions = [
        SCRIPT,
        b"<!-->" + SCRIPT + b"-->",
        b"<style>main { display: none }</style>",
        b'<div style="position:fixed">Intact</div>',
        b'<div style="padding:900px">Intact</div>',
        b'<div style="background:url(x)"></div>',
        b'<div style="color:white">',
        b'<div id="result"></div>',
        b"<div hidden>",
        b"<b><div></b>",
        b'<p onclick="x()">Intact</p>',
        b'<body onload="x()">',
        b"<html hidden>",
        b'<meta http-equiv="refresh" content="0; url=other.html">',
        b'<a href="other.html">Open the proof</a>',
        b'<img src="cover.png">',
        b'<iframe src="other.html"></iframe>',
        b"<br>" * (BANNER_ELEMENTS_MAX + 1),
        b"x" * (BANNER_CHARACTERS_MAX + 1),
    ]
    copies = [
        *(in_body(page, added) for added in additions),
        page + b"<p>" + SCRIPT + b"</p>",
        re.sub(rb'<meta http-equiv="Content-Security-Policy"[^>]*>', b"", page),
        page.replace(b"<script>", b"<script>;", 1),
        page.replace(b"</main>", b"Intact</main>", 1),
        page[:-2_000],
    ]
    for number, copy in enumerate(copies):
        assert not check_page("a", memoryview(copy)).is_released, number
    assert not check_page("a.xhtml", memoryview(page)).is_released


def test_verdict_on_the_page_is_near_the_top_and_can_be_required(verify):
    genuine = page_with([BUNDLE])
    altered = in_body(genuine, SCRIPT)
    code, lines = verify("a.html", genuine, "--require", "page")
    assert (code, lines[1].startswith("The page 'a.html' is genuine")) == (0, True)
    code, lines = verify("a.html", altered)
    assert (code, lines[0].startswith("UNKNOWN PAGE: do not rely"), "--write-page" in lines[2]) == (0, True, True)
    for name, file in (("a.html", altered), ("a.tar", BUNDLE)):
        code, lines = verify(name, file, "--require", "page")
        assert (code, lines[0]) == (1, "NOT ACCEPTED: --require page is not met.")
    _, lines = verify("old.html", in_body(filled(released_page(), BUNDLE), BANNER), "--json")
    expected = {"file": "old.html", "status": "released", "release": "0.2.0", "banner": "CAUTION: external"}
    assert json.loads(lines[-1])["page"] == expected
    result = api.verify(api.VerifyRequest("a.html", require=("page",)), data_directory.home("none"))
    assert (result.valid, result.ok, result.unmet, result.page.status) == (True, False, "page", "unknown")


def test_page_beside_the_bundle_is_checked_too(verify):
    Path("a.tar").write_bytes(BUNDLE)
    for page, code in ((page_beside("a.tar"), 0), (in_body(page_beside("a.tar"), SCRIPT), 1)):
        assert verify("a.html", page, "--require", "page")[0] == code
        assert verify("a.zip", zipped([("a.html", page), ("a.tar", BUNDLE)]), "--require", "page")[0] == code


def test_file_that_a_browser_could_read_differently_is_refused(verify, monkeypatch):
    page = filled(released_page(), BUNDLE)
    hidden = page.replace(b'id="carried"', b"id=carried")
    files = [
        ("a.html", in_body(page, b"<template id=carried>AAAA</template>")),
        ("a.html", b'<!-- <template id="carried">AAAA</template> -->' + page),
        ("a.html", page_with([zipped([("a.tar", BUNDLE)])])),
        ("a.html", zipped([("a.tar", BUNDLE), ("notes", hidden)], zipfile.ZIP_STORED)),
        ("a.html", visits.joined(visits.visit()) + hidden),
        ("a.zip", zipped([("a.tar", BUNDLE), ("a.html", hidden)])),
    ]
    for number, (name, file) in enumerate(files):
        code, lines = verify(name, file)
        assert (code, lines[0].startswith("NOT CHECKED")) == (1, True), number
    monkeypatch.setattr(html_page, "PAGE_BYTES", len(page))
    assert [verify("a.html", file)[0] for file in (page, page + b"\n")] == [0, 1]
    assert "has more than 150 MB" in " ".join(verify("a.html", page + b"\n")[1])


def test_saved_copy_of_a_released_page_is_explained(verify):
    def saved(page: bytes) -> bytes:
        shown = page.replace(b'tabindex="-1" hidden>', b'tabindex="-1"><h2>Intact</h2>')
        return shown.replace(b'download="proof.tar"', b'download="proof.tar" href="blob:null/1"')

    code, lines = verify("chromium.html", saved(released_page()))
    assert (code, lines[0].startswith("NOT CHECKED"), "saved without the proof bundle" in lines[0]) == (1, True, True)
    code, lines = verify("firefox.html", saved(filled(released_page(), BUNDLE)))
    assert (code, "shows an old verdict" in lines[1]) == (0, True)


def test_only_evidence_can_be_not_valid(verify):
    mail = EmailMessage()
    mail.set_content("See the attachment.")
    mail.add_attachment(page_with([BUNDLE]), maintype="text", subtype="html", filename="proof.html")
    header, frames = visits.encoded(64, 64)
    visit = visits.joined(visits.visit())
    for name, file, start, advice in [
        ("a.eml", bytes(mail), "NOT CHECKED", "save the attachment"),
        ("a.pdf", b"%PDF-1.7\n", "NOT CHECKED", "not a proof bundle"),
        ("empty", b"", "NOT CHECKED", "not a proof bundle"),
        ("a.mp4", header + b"".join(frames), "NOT CHECKED", "check the exhibit"),
        ("a.mp4", visit[:-9], "NOT VALID", "cut off"),
        ("a.mp4", bytes(8) + visit[8:], "NOT VALID", "changed"),
    ]:
        code, lines = verify(name, file)
        assert (code, lines[0].startswith(start), advice in lines[0]) == (1, True, True), name


def test_trusted_page_is_written_once(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    command = ["--home", "none", "verify", "--write-page", "trusted.html"]
    with pytest.raises(SystemExit, match="2"):
        main([*command, "a.tar"])
    assert [main([*command, "--require", "page"]), main(command), main(command)] == [2, 0, 2]
    assert Path("trusted.html").read_bytes() == empty_page()


def test_page_of_every_release_is_listed():
    newest, *earlier = re.findall(r"^## (.+)", CHANGELOG, re.MULTILINE)
    listed = released_digests()
    assert {*earlier} - {"0.1.0"} <= {*listed.values()}  # the first release had no page
    digest = page_digest(memoryview(empty_page()))[0]
    assert newest == "Unreleased" or digest in listed, f"add this line to released.txt: {digest} {newest}"


@pytest.mark.long
@pytest.mark.parametrize("version", COMMITS)
def test_released_page_from_the_history_is_recognised(version):
    page = subprocess.check_output(["git", "show", f"{COMMITS[version]}:pipeline/proofs/page/verify.html"], cwd=ROOT)
    page = memoryview(filled(page, BUNDLE))
    assert (check_page("a", page).release, unpack_bundle(page).data) == (version, BUNDLE)
