"""`--audit-programs` and `--audit-files` put what happens on a desktop into the sealed audit trail."""

import os
import shutil

import pytest
import trio

from node.testbed.cli_runner import command
from tests.system.links import unused_home
from tests.system.programs import program
from tests.system.recording_home import trail
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


@pytest.mark.parametrize("has_strace", [True, False])
async def test_fresh_desktop_records_programs_and_files_or_a_gap(folder, private_tor, walls, has_strace):
    home = unused_home(folder / "owner", private_tor)
    (folder / "passphrase").write_text("correct horse battery\n")
    passphrase = "--passphrase-file", str(folder / "passphrase")
    # A stand-in for the terminal acts once the recording has started.
    (folder / "xterm").write_text(
        "#!/bin/sh\ncd; until [ -e go ]; do sleep 0.2; done; cp report copy; mkdir done; exec sleep 600\n"
    )
    (folder / "xterm").chmod(0o700)
    (folder / "report").touch()
    if not has_strace:
        (folder / "strace").symlink_to(shutil.which("false"))
    settings = {"HOME": str(folder), "XDG_CONFIG_HOME": str(folder), "DISPLAY": ""}
    settings["PATH"] = f"{folder}:{os.environ['PATH']}"
    async with program(home, "share", "--fresh", "--audit-files", *passphrase, **settings) as share:
        await share.until("The link is reachable now")
        (folder / "go").touch()
        await awaited("the shell's work", (folder / "done").exists)
        assert await share.interrupt() == 0
    events = await trail(home, *passphrase)
    files = {(event["name"], event["path"], event["write"]) for event in events if event["k"] == "file"}
    gaps = {event.get("source") for event in events if event["k"] == "gap"} & {"files", "programs"}
    if has_strace:
        assert {("cp", f"{folder}/report", False), ("cp", f"{folder}/copy", True)} <= files
        assert "cp" in [event["name"] for event in events if event["k"] == "program"]
        assert gaps == set()
    else:
        assert (files, gaps) == (set(), {"files", "programs"})


async def test_options_that_cannot_work_are_refused(folder):
    home = folder / "home"
    await trio.run_process(command(home, ["init", "--insecure-plaintext-keys"]), capture_stdout=True)
    for words, advice in (
        (["share", "--audit-files", "--display", ":9"], "add --fresh"),
        (["record", "--audit-programs", "--no-audit", "--display", ":9"], "leave --no-audit out"),
        (["record", "--audit-programs", "--input", "-"], "remove --audit-programs"),
    ):
        done = await trio.run_process(command(home, words), capture_stdout=True, capture_stderr=True, check=False)
        assert (done.returncode, advice in (done.stdout + done.stderr).decode()) == (2, True)
