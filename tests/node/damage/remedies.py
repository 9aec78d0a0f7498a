"""An owner who does what a finding says."""

import re
import shlex
import subprocess

from tests.node.damage.forking import Outcome, run_command
from tests.node.damage.used_home import enter_bucket_keys

_PROGRAMS = {"rm", "mv", "cp", "chmod", "echo"}
_COMMANDS = {
    "scrub",
    "recover",
    "verify",
    "backup",
    "keys",
    "search",
    "store",
    "web",
    "network",
    "name",
    "timestamps",
    "policy",
}
"""The commands that change nothing outside the test's directory."""


def follow(used, advice):
    """Run the commands that the advice quotes, and yield each with its outcome."""
    if "enter the bucket's keys again" in advice:
        enter_bucket_keys(used.home)
    network_file = used.root / ("former" if "/networks/" in advice else "club")
    for line in re.findall(r"`([^`]+)`", advice.replace("`cp FILE ", f"`cp {network_file} ")):
        program, *words = shlex.split(line)
        if program in _PROGRAMS and str(used.home.path) in line:
            process = subprocess.run(["sh", "-c", line], capture_output=True, text=True, check=False)
            yield line, Outcome(process.returncode, text=process.stderr)
        elif program == "lucid-node" and (words[0] in _COMMANDS or words[:2] == ["access", "off"]):
            file = network_file if words[0] == "network" else used.root / "keys"
            values = {"FILE": file, "DIR": used.home.path, "DEST": used.root / "backup", "NAME": "ann"}
            yield line, run_command(used.home, *(values.get(word, word) for word in words))
