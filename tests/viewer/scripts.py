"""Runs a script against one module of the viewer, in Node.js."""

import json
import subprocess

from tests.page.build import NODE
from tests.viewer.build import bundle


def run(module, script, *options):
    """Return the JSON that `script` prints. The module's exports are in `viewer`. `options` are esbuild's."""
    return output_of(f"{bundle(module, '--format=iife', '--global-name=viewer', *options)}\n{script}")


def output_of(source):
    """Return the JSON that a complete script prints."""
    return json.loads(subprocess.run([NODE], input=source, check=True, stdout=subprocess.PIPE, text=True).stdout)
