"""`verify` and the auditor's page point out a manifest that ends before its other records, and still accept it."""

import json
from pathlib import Path

import pytest

from node.cli import main
from pipeline.proofs.bundle import verify_bundle
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.packaging import unpack_bundle
from pipeline.proofs.times import compare_times
from tests.browser import browser
from tests.page.build import PAGE
from tests.page.in_browser import until, wait_for_result
from tests.page.verifiers import SOUND
from tests.pipeline.sessions import STARTED, archived, retold
from tests.released.archives import unpack_data

pytestmark = pytest.mark.component

ENDS_IN_1970 = archived(retold(SOUND, ended=0).parts())


def test_verify_reports_an_end_before_the_last_head_first(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "proof.tar").write_bytes(ENDS_IN_1970)
    words = ["--home", str(tmp_path), "verify", str(tmp_path / "proof.tar")]
    assert main(words) == 0
    assert capsys.readouterr().out.startswith("INCONSISTENT TIMES: the recording states that it ended before head 1")
    assert main(["--json", *words]) == 0
    assert json.loads(capsys.readouterr().out)["times"]["ends_before"] == {
        "record": "head",
        "head": 1,
        "at": STARTED + 2,
    }


@pytest.mark.parametrize("release", ["b870cf2", "7bd35fb", "c0da4dcd", "38064ca7"])
def test_released_recordings_have_consistent_times(release: str, tmp_path: Path) -> None:
    unpack_data(release, tmp_path)
    files = [*(tmp_path / "owner").glob("*.tar"), *(tmp_path / "owner").glob("*.bundle")]
    verdicts = [verify_bundle(unpack_bundle(memoryview(file.read_bytes())).data) for file in files]
    assert {(verdict.valid, compare_times(verdict, []).ends_before) for verdict in verdicts} == {(True, None)}


@pytest.mark.system
async def test_page_is_not_green_for_an_end_before_the_last_head(tmp_path: Path) -> None:
    (tmp_path / "proof.tar").write_bytes(ENDS_IN_1970)
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        await page.choose("#file", tmp_path / "proof.tar")
        await page.says("The times in this recording contradict each other")
        await page.press("#signer")
        await page.type(fingerprint(SOUND.opening.identity))
        await page.says("The fingerprint matches")
        await wait_for_result(page, "which is after the stated end")
        assert await until(page, "$('result').className") == "open"
