"""The long check for arm64: golden vectors and a recording, run under qemu-user with the arm64 wheels.

    .run/arm64/debian    Debian 12's Python for arm64, unpacked but not installed
    .run/arm64/wheels    the pinned wheels, kept for the next run
    .run/arm64/venv      the program and pytest; bin/python is a script that starts qemu

Because bin/python is a script, Python can start child processes without binfmt_misc. A session is recorded on each
architecture, and then verified and played on both.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from random import Random
from typing import Any, Final

from node.appliance.venv import compile_below, make_environment
from node.exits import DONE, UNAVAILABLE, UnavailableError
from node.updates.build import own_wheel, wheelhouse

ROOT: Final = Path(__file__).parents[2]
FOLDER: Final = ROOT / ".run" / "arm64"
PYTHON_VERSION: Final = "3.11"
TEST_PACKAGES: Final = (
    "cbor2",
    "hypothesis",
    "iniconfig",
    "matplotlib",
    "pillow",
    "pluggy",
    "pygments",
    "pytest",
    "pytest-timeout",
    "pytest-trio",
)
"""The packages of requirements-dev.lock that tests/vectors needs in addition to requirements.lock."""


def unpack_debian() -> Path:
    """Unpack Debian's Python for arm64, unless an earlier run did, and return the root of the tree."""
    tree = FOLDER / "debian"
    if any(tree.glob("usr/lib/*/libfribidi.so*")):  # without it, Pillow spaces text unlike the stored vector
        return tree
    shutil.rmtree(tree, ignore_errors=True)
    with tempfile.TemporaryDirectory(dir=FOLDER) as name:
        archive, partial = Path(name) / "debian.tar", Path(name) / "tree"
        include = f"--include=python{PYTHON_VERSION},libstdc++6,libfribidi0"
        command = ["mmdebstrap", "--quiet", "--variant=extract", "--architectures=arm64", include, "bookworm", archive]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise UnavailableError(f"mmdebstrap failed: {done.stderr.strip()}")
        partial.mkdir()
        subprocess.run(["tar", "-xf", archive, "-C", partial, "--exclude=./dev", "--no-same-owner"], check=True)
        compile_below(partial / "usr" / "lib", partial, tree)
        partial.rename(tree)
    return tree


def build_environment(tree: Path) -> Path:
    """Install this checkout and the arm64 wheels in a new environment, and return its interpreter."""
    pins = (ROOT / "requirements-dev.lock").read_text().replace("\\\n", " ").splitlines()
    wanted = [line for line in pins if re.match(rf"({'|'.join(TEST_PACKAGES)})==", line)]
    lock = FOLDER / "lock"
    lock.write_text("\n".join([(ROOT / "requirements.lock").read_text(), *wanted]))
    wheels = [*wheelhouse(lock, PYTHON_VERSION, "aarch64", FOLDER / "wheels"), own_wheel(ROOT, FOLDER)]
    venv, emulated = FOLDER / "venv", tree / "usr" / "bin" / f"python{PYTHON_VERSION}"
    shutil.rmtree(venv, ignore_errors=True)
    # The programs in bin/ are not used, so the path in their first line does not matter.
    make_environment(venv, Path("/unused"), emulated, PYTHON_VERSION, wheels)
    compile_below(venv / "lib", venv, venv)  # natively, which is many times faster than under qemu
    python = venv / "bin" / "python"
    python.unlink()
    qemu = shlex.join(["qemu-aarch64", "-L", str(tree), "-0", str(python), str(emulated)])
    python.write_text(f'#!/bin/sh\nexec {qemu} "$@"\n')
    python.chmod(0o755)
    return python


def run_node(python: Path, home: Path, *words: str | Path) -> dict[str, Any]:
    """Run lucid-node with the given interpreter and return its JSON result."""
    command = [python, "-P", "-m", "node", "--home", home, "--json", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == DONE, f"{command} exited with {done.returncode}: {done.stderr}"
    result: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
    return result


def check_round_trip(pythons: dict[str, Path], directory: Path) -> None:
    """Record with each interpreter, then verify and play that session with every interpreter."""
    source = directory / "input"
    source.write_bytes(Random(64).randbytes(500_000) + bytes(500_000))  # half incompressible, half compressible
    for writer, recording_python in pythons.items():
        home = directory / writer
        run_node(recording_python, home, "init", "--insecure-plaintext-keys")
        recorded = run_node(recording_python, home, "record", "--input", source, "--chunk-bytes", "65536:131072")
        for reader, python in pythons.items():
            verdict = run_node(python, home, "verify", recorded["session"])
            assert (verdict["valid"], verdict["complete"], verdict["root"]) == (True, True, recorded["root"]), verdict
            played = directory / f"{writer}-{reader}"
            run_node(python, home, "play", recorded["session"], "--out", played)
            assert played.read_bytes() == source.read_bytes(), f"{played.name} differs from the input"
            print(f"recorded on {writer}, verified and played on {reader}: {recorded['chunks']} chunks", flush=True)


def main() -> int:
    """Run the check. Exit with 1 if it fails, and with 3 if the arm64 environment cannot be built."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    os.environ.pop("PYTHONPATH", None)
    print("building the arm64 environment", flush=True)
    if missing := [name for name in ("mmdebstrap", "qemu-aarch64") if shutil.which(name) is None]:
        print(f"{' and '.join(missing)} not found: run ./lucid arm64, which installs them", file=sys.stderr)
        return UNAVAILABLE
    try:
        python = build_environment(unpack_debian())
    except UnavailableError as error:
        print(error, file=sys.stderr)
        return UNAVAILABLE
    machine = subprocess.check_output([python, "-c", "import platform; print(platform.machine())"], text=True)
    assert machine == "aarch64\n", f"the emulated Python reports {machine}"
    with tempfile.TemporaryDirectory(prefix="arm64-") as name:
        check_round_trip({"arm64": python, "host": Path(sys.executable)}, Path(name))
    options = "-q", "-rs", "-p", "no:tests.processes"  # under qemu-user, a process cannot adopt orphans
    vectors = subprocess.run([python, "-m", "pytest", *options, "tests/vectors"], cwd=ROOT, check=False)
    return 1 if vectors.returncode else DONE


if __name__ == "__main__":
    sys.exit(main())
