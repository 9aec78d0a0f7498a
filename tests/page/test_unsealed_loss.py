"""All three verifiers explain the incident that releases up to 0.6.0 signed after a power cut."""

import random

import pytest

from node.cli import main
from pipeline.proofs import lucid_check
from tests.browser import browser
from tests.page.alterations import flipped
from tests.page.build import PAGE
from tests.page.in_browser import wait_for_result
from tests.page.resigning import resigned
from tests.pipeline.sessions import STARTED

pytestmark = pytest.mark.component

ZEROS = "the journal of video/0: record 144 was changed; 579 bytes are lost"
HALF_ZEROS = "the journal of trail/0: record 3 does not authenticate"
CAUSE = "bytes were lost before sealing, by a power cut or a change, which the proof cannot tell apart."


def bundle(*damage, chunks=True, **edits):
    incidents = [{"v": 1, "at": STARTED, "damaging": True, "what": what} for what in damage]
    edits["incidents"] = lambda others, _: others + incidents
    return resigned(random.Random(1), edits=edits, chunks=chunks, deletion=False, handover=False, recovered=True)


def change_chunks(files, rng):
    return {name: flipped(data, rng) if name.startswith("chunks/") else data for name, data in files.items()}


async def test_verifiers_say_what_is_known_and_no_more(tmp_path, capsys):
    cases = [
        (bundle(ZEROS, ZEROS), "The sealed data is unchanged. 1158"),
        (bundle(ZEROS, HALF_ZEROS), "The sealed data is unchanged. More than 579"),
        (bundle(HALF_ZEROS, chunks=False), "The signed records are unchanged. Some"),
        (bundle(ZEROS, "the journal of video/0: record 3 is repeated"), None),
        (bundle(ZEROS, files=change_chunks), None),
    ]
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        for number, (content, start) in enumerate(cases):
            file = tmp_path / f"proof{number}.tar"
            file.write_bytes(content)
            await page.choose("#file", file)
            reports = [await wait_for_result(page, file.name)]
            for verify, words in ((main, ["--home", str(tmp_path / "none"), "verify"]), (lucid_check.main, [])):
                assert verify([*words, str(file)]) == 1
                reports.append(capsys.readouterr().out)
            for report in reports:
                assert report.lower().startswith("not valid")
                assert f"{start} {CAUSE}" in report if start else "unchanged" not in report
