"""A pytest plugin that saves the screenshots and logs of a failed test's browsers, and names them in its report."""

import re
import tempfile
from collections import deque
from collections.abc import Generator
from pathlib import Path
from typing import Final, NamedTuple

import pytest

DIRECTORY: Final = Path(".run", "browser-failures")


class Evidence(NamedTuple):
    """What remains of a browser. It has a screenshot only if an exception ended it."""

    kind: str
    log: bytes
    screenshot: bytes


closed_browsers: Final = deque[Evidence](maxlen=16)
"""Those of the current test. It is bounded because nothing clears it outside pytest."""


def _save(item: pytest.Item) -> list[Path]:
    parent = item.config.rootpath / DIRECTORY
    parent.parent.mkdir(mode=0o700, exist_ok=True)
    parent.mkdir(exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix=re.sub(r"\W+", "-", f"{item.name:.100}-"), dir=parent))
    for number, evidence in enumerate(closed_browsers, 1):
        (directory / f"{number}-{evidence.kind}.log").write_bytes(evidence.log)
        if evidence.screenshot:
            (directory / f"{number}-{evidence.kind}.png").write_bytes(evidence.screenshot)
    return sorted(directory.iterdir())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and closed_browsers:
        try:
            text = "\n".join(map(str, _save(item)))
        except OSError as error:  # in a hook, it would end the whole run
            text = f"not saved: {error}"
        report.sections.append(("Screenshots and logs of the browsers", text))
    closed_browsers.clear()
    return report
