"""Benchmark of sealing 2 GB, compared with `zstd -3 | age`, restic, borg and cp.

Rounds are interleaved, and the results are medians and ratios with their ranges.
"""

import os
import random
import shutil
import subprocess
import sys
from pathlib import Path

from pipeline.sources.activity.audit_buffer import line
from tests.bench.measure import Cost, run, spread, table

SHARES = {"H.264": 1_400_000_000, "audit log": 100_000_000, "incompressible": 520_000_000}
PEERS = ("zstd", "age", "age-keygen", "restic", "borg")
PACKAGES = "zstd age restic borgbackup"
SMALLEST = {"shares": {"H.264": 1_000_000, "audit log": 100_000, "incompressible": 10_000_000}}


def make_input(folder: Path, shares: dict[str, int]) -> Path:
    """Generate the input file once: libx264 video of a moving noisy pattern, audit trail lines, and random bytes."""
    whole = folder / "input.bin"
    if whole.exists() and whole.stat().st_size >= sum(shares.values()):
        return whole
    print("generating the input (up to a minute) …", flush=True)
    draw = random.Random(7)
    partial = folder / "input.partial"
    # fmt: off
    encoder = ["ffmpeg", "-v", "error", "-f", "lavfi", "-i", "testsrc2=s=1280x720:r=30", "-vf", "noise=alls=30:allf=t",
               "-c:v", "libx264", "-preset", "ultrafast", "-crf", "18", "-pix_fmt", "yuv420p", "-t", "200",
               "-f", "mp4", "-movflags", "+frag_keyframe+empty_moov+default_base_moof", "-"]
    # fmt: on
    with open(partial, "wb") as out:
        with subprocess.Popen(encoder, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as video:
            assert video.stdout is not None
            while out.tell() < shares["H.264"] and (data := video.stdout.read(1 << 20)):
                out.write(data)
            video.kill()
        if out.tell() < shares["H.264"]:
            raise RuntimeError("FFmpeg produced less video than the input needs")
        end, at = out.tell() + shares["audit log"], 1_790_000_000_000
        while out.tell() < end:
            out.write(b"".join(_event(draw, at := at + draw.randrange(500, 4000)) for _ in range(1000)))
        for _ in range(shares["incompressible"] // 10_000_000):
            out.write(draw.randbytes(10_000_000))
    os.rename(partial, whole)
    return whole


def _event(draw: random.Random, at: int) -> bytes:
    from consensus.ids import Millis

    match draw.randrange(4):
        case 0 | 1:
            return line("key", Millis(at), w=500, n={"char": draw.randrange(12), "nav": draw.randrange(3)}, m={})
        case 2:
            return line(
                "focus",
                Millis(at),
                **{"class": draw.choice(["XTerm", "Firefox", "Code"]), "pid": draw.randrange(300, 32000)},
            )
        case _:
            return line("clipboard", Millis(at), selection="CLIPBOARD", pid=draw.randrange(300, 32000))


def main(folder: Path, rounds: int, *, shares: dict[str, int] = SHARES) -> None:
    """Run the benchmark and print its results."""
    if missing := [name for name in PEERS if shutil.which(name) is None]:
        raise SystemExit(f"{', '.join(missing)} not installed: apt-get install {PACKAGES}")
    whole = make_input(folder, shares)
    size = whole.stat().st_size
    key = folder / "age.key"
    if not key.exists():
        subprocess.run(["age-keygen", "-o", str(key)], check=True, capture_output=True)
    recipient = key.read_text().partition("public key: ")[2].split()[0]
    out = folder / "out"
    environment = dict(os.environ, RESTIC_PASSWORD="x", BORG_PASSPHRASE="x", RESTIC_CACHE_DIR=str(out / "cache"))
    environment |= {"BORG_BASE_DIR": str(out / "base"), "LUCID_HOME": str(out / "home")}
    lucid = f"{sys.executable} -m node"
    cases = {
        "lucid": (f"{lucid} init --insecure-plaintext-keys", f"exec {lucid} record --input {whole}"),
        "zstd -3 | age": ("", f"zstd -q -3 -c {whole} | age -r {recipient} -o {out}/a && sync {out}/a"),
        "restic": (f"restic init -q -r {out}/r", f"exec restic -q -r {out}/r backup {whole}"),
        "borg zstd,3": (f"borg init -e repokey-blake2 {out}/b", f"exec borg create -C zstd,3 {out}/b::x {whole}"),
        "cp + sync": ("", f"cp {whole} {out}/c && sync {out}/c"),
    }
    costs: dict[str, list[Cost]] = {name: [] for name in cases}
    for number in range(rounds + 1):
        for name, (before, command) in cases.items():
            shutil.rmtree(out, ignore_errors=True)
            out.mkdir()
            os.sync()
            if before:
                run(before, cwd=folder, environment=environment)
            cost = run(command, cwd=folder, environment=environment)
            if number:  # the first round warms up
                costs[name].append(cost)
                print(f"    round {number}  {name:<14} {cost.wall:6.2f} s  {cost.cpu:6.2f} CPU-s", flush=True)
    shutil.rmtree(out, ignore_errors=True)
    _report(costs, size, shares)


def _report(costs: dict[str, list[Cost]], size: int, shares: dict[str, int]) -> None:
    print(
        f"  {size / 1e9:.2f} GB: {', '.join(f'{share / 1e9:.2f} GB {name}' for name, share in shares.items())}; "
        "key vault open"
    )
    rows = [("", "MB/s", "CPU-s/GB", "peak MB", "CPU relative to lucid", "lucid's relative throughput")]
    ours = costs["lucid"]
    for name, runs in costs.items():
        more = [theirs.cpu / mine.cpu for mine, theirs in zip(ours, runs, strict=True)]
        faster = [theirs.wall / mine.wall for mine, theirs in zip(ours, runs, strict=True)]
        rows.append(
            (
                name,
                spread([size / cost.wall / 1e6 for cost in runs], "{:.0f}"),
                spread([cost.cpu / (size / 1e9) for cost in runs]),
                f"{max(cost.rss_mb for cost in runs):.0f}",
                spread(more),
                spread(faster),
            )
        )
    table(rows)
