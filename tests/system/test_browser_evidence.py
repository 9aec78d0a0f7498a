"""A failed test leaves a screenshot and the log of its browser, and its report says where."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from PIL import Image

from tests.browser_evidence import DIRECTORY

pytestmark = pytest.mark.system

PAGE = """<body style="background: #00f"><script>console.error("the page " + "complains"); missingFunction()</script>"""
TESTS = """
from pathlib import Path
import pytest, trio
from tests.browser import browser
from tests.browser_evidence import Evidence, closed_browsers

@pytest.mark.parametrize("kind", ["chromium", "firefox"])
async def test_timeout(kind):
    with trio.fail_after(float("inf")) as waiting:
        async with browser(kind) as page:
            await page.show(Path("page.html").absolute())
            waiting.cancel()
            await trio.sleep_forever()

async def test_no_screenshot():
    async with browser("chromium") as page:
        page.picture = lambda: page.devtools("No.suchCommand")
        raise LookupError("its own failure")

def test_passing():
    closed_browsers.append(Evidence("chromium", b"log", b"picture"))

def test_without_browser():
    assert False
"""


def test_failed_tests_keep_screenshot_and_log(tmp_path):
    (tmp_path / "page.html").write_text(PAGE)
    (tmp_path / "test_it.py").write_text(TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\ntrio_mode = true\n")
    command = [sys.executable, "-m", "pytest", "-p", "tests.browser_evidence", "--tb=short"]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2]), "COLUMNS": "200"}
    report = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False).stdout
    assert "4 failed, 1 passed" in report
    assert "LookupError: its own failure" in report
    saved = tmp_path / DIRECTORY
    assert len([*saved.iterdir()]) == 3
    assert all(f"\n{path}\n" in report for path in saved.glob("*/*"))
    for kind in ("chromium", "firefox"):
        (screenshot,) = saved.glob(f"test_timeout-{kind}-*/*.png")
        with Image.open(screenshot) as picture:
            assert picture.convert("RGB").getpixel((50, 50)) == (0, 0, 255)
        log = screenshot.with_suffix(".log").read_text(errors="replace")
        assert "the page complains" in log
        assert "missingFunction is not defined" in log
    (only_log,) = saved.glob("test_no_screenshot-*/*")
    assert b"no screenshot: " in only_log.read_bytes()
