"""`export --remarks` puts the label and bookmarks into the page, encrypted if the page is playable."""

import json
import re
import subprocess
from base64 import b64decode
from pathlib import Path

import pytest
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt

from node.home.data_directory import Home
from node.sessions.calls import ADD_BOOKMARK, AddBookmarkArguments
from node.sessions.export.proof_page import page_beside, page_with
from node.sessions.local_fallback import NodeCaller
from pipeline.proofs.remarks import Remarks
from pipeline.sealing.seal import expand, extract
from tests.pipeline.packagings import playable
from tests.pipeline.sessions import small
from tests.released.archives import check_out_program

pytestmark = pytest.mark.component


def remarks_in(page: Path) -> bytes:
    return b64decode(re.findall('<template id="remarks">([^<]*)<', page.read_text())[0])


def test_remarks_are_optional_and_encrypted_in_a_playable_page(recorded, typed, home, tmp_path):
    def exported(name, *options):
        code, result, _ = typed("export", recorded, "--out", tmp_path / name, *options)
        assert code == 0
        code, verdict, _ = typed("verify", result["page"], "--signer", result["fingerprint"], "--require", "signer")
        assert (code, verdict["faults"]) == (0, [])
        remarks = remarks_in(Path(result["page"]))
        assert result["remarks"] == bool(remarks)
        return remarks

    assert exported("empty.html", "--in-page", "--remarks") == b""
    typed("label", recorded, "Müller </template>")
    caller = NodeCaller(Home(home), None)
    caller.ask(ADD_BOOKMARK, AddBookmarkArguments(session=recorded, position=1500, text="here", author="reviewer"))
    session, expected = bytes.fromhex(recorded), {"label": "Müller </template>", "bookmarks": [[1500, "here"]]}
    assert exported("without.html", "--in-page") == b""
    plain = exported("plain.tar", "--page", "--remarks")
    assert (plain[:33], json.loads(plain[33:])) == (b"\0" + session, expected)

    (tmp_path / "phrase").write_text("for the auditor only\n")
    playable = ("--playable", "--playable-passphrase-file", tmp_path / "phrase")
    sealed = exported("playable.html", "--in-page", "--remarks", *playable)
    key = expand(extract(session, caller.unlock().session_secret(0, session)), b"lucid/remarks/v1", 32)
    opened = crypto_aead_xchacha20poly1305_ietf_decrypt(sealed[57:], b"lucid/remarks/v1", sealed[33:57], key)
    assert (sealed[:33], json.loads(opened)) == (b"\1" + session, expected)


def test_remarks_that_no_page_could_show_are_refused(recorded, typed, tmp_path):
    identity = typed("keys", "show")[1]["identity"]
    for options in ((), ("--page", "--to", identity)):
        assert typed("export", recorded, "--out", tmp_path / "proof.tar", "--remarks", *options)[0] == 2
    assert [*tmp_path.glob("proof*")] == []


@pytest.mark.long
def test_release_0_3_0_accepts_pages_with_remarks(tmp_path):
    made = small()
    released = check_out_program("c0da4dcd", tmp_path / "release")
    remarks = Remarks(made.opening.session, "Call with Ann", ((0, "start"),), secret=made.terms.secret)
    (tmp_path / "Müller.tar").write_bytes(playable(made))
    for page in (page_with([playable(made)], remarks), page_beside("Müller.tar", remarks)):
        (tmp_path / "page.html").write_bytes(page)
        subprocess.run([*released, "--home", tmp_path / "none", "verify", tmp_path / "page.html"], check=True)
