"""Benchmark of backing up 2 GB of recordings to an S3 server and restoring them, compared with restic and rclone crypt.

Rounds are interleaved, and the results are medians and ratios. All three programs get the same directory and an empty
bucket on rclone's S3 server, whose CPU time is not counted. A restore ends when its files are on disk: lucid-node waits
for that itself, and the other programs are followed by `sync`.
"""

import os
import shutil
import statistics
import subprocess
import sys
from pathlib import Path

from tests.bench.measure import Cost, run, spread, table
from tests.node.backup.servers import KEYS, rclone

PACKAGES = "restic"
SERVER = {"TYPE": "s3", "PROVIDER": "Rclone", "ENV_AUTH": "true"}
SIZE = 2_000_000_000
SMALLEST = {"input_bytes": 10_000_000}


def main(folder: Path, rounds: int, *, input_bytes: int = SIZE) -> None:
    """Run the benchmark and print its results."""
    if shutil.which("restic") is None:
        raise SystemExit(f"restic is not installed: apt-get install {PACKAGES}")
    out, home, tool = folder / "backup", folder / "backup-home", str(Path(sys.executable).with_name("rclone"))
    lucid = f"{sys.executable} -m node --home {home}"
    environment = dict(os.environ, RESTIC_PASSWORD="x", RESTIC_CACHE_DIR=str(out / "cache"))
    environment |= {f"RCLONE_CONFIG_SERVER_{name}": value for name, value in SERVER.items()}
    environment |= {"RCLONE_CONFIG_CRYPT_TYPE": "crypt", "RCLONE_CONFIG_CRYPT_REMOTE": "server:bucket"}
    environment |= {"AWS_ACCESS_KEY_ID": KEYS.access, "AWS_SECRET_ACCESS_KEY": KEYS.secret}
    keys, phrase, credentials = folder / "backup-keys", folder / "backup-phrase", folder / "backup-s3-keys"
    if not keys.exists():
        shutil.rmtree(home, ignore_errors=True)
        with (folder / "random").open("wb") as file:  # sealed chunks look random whatever was recorded
            for _ in range(input_bytes // 10_000_000):
                file.write(os.urandom(10_000_000))
        phrase.write_text("for the bench alone\n")
        run(f"{lucid} init --insecure-plaintext-keys", cwd=folder, environment=environment)
        run(f"{lucid} record --input {folder}/random", cwd=folder, environment=environment)
        words = f"--export-passphrase-file {phrase} --out {keys}"
        run(f"{lucid} keys export {words}", cwd=folder, environment=environment)
        (folder / "random").unlink()
    credentials.write_text("\n".join(KEYS))
    size = sum(path.stat().st_size for path in (home / "chunks").rglob("*") if path.is_file())
    hidden = subprocess.run([tool, "obscure", "x"], check=True, capture_output=True, text=True).stdout.strip()
    environment["RCLONE_CONFIG_CRYPT_PASSWORD"] = hidden
    costs: dict[str, list[tuple[Cost, Cost, Cost, int]]] = {}
    for number in range(rounds):
        for name in ("lucid", "restic", "rclone crypt"):
            shutil.rmtree(out, ignore_errors=True)
            with rclone(out / "server") as port:
                s3 = f"http://127.0.0.1:{port}/bucket"
                at = f"--to {s3} --keys-file {credentials}"
                opened = f"--keys {keys} --passphrase-file {phrase}"
                environment["RCLONE_CONFIG_SERVER_ENDPOINT"] = f"http://127.0.0.1:{port}"
                quiet, on_disk = f"{tool} copy -q", f"find {out}/new -type f -exec sync {{}} +"
                before, there, back = {
                    "lucid": (
                        "true",
                        f"exec {lucid} backup --chunks {at}",
                        f"exec {lucid} backup restore {out}/new {at} {opened}",
                    ),
                    "restic": (
                        f"restic init -q -r s3:{s3}",
                        f"exec restic -q -r s3:{s3} backup {home}/chunks",
                        f"restic -q -r s3:{s3} restore latest --target {out}/new && {on_disk}",
                    ),
                    "rclone crypt": (
                        "true",
                        f"exec {quiet} {home}/chunks crypt:",
                        f"{quiet} crypt: {out}/new && {on_disk}",
                    ),
                }[name]
                run(before, cwd=folder, environment=environment)
                first, again = (run(there, cwd=folder, environment=environment) for _ in range(2))
                stored = sum(path.stat().st_size for path in (out / "server").rglob("*") if path.is_file())
                os.sync()  # flush the server's pending writes, so that they do not count towards the restore
                came = run(back, cwd=folder, environment=environment)
            if len(list((home / "chunks").rglob("*"))) > len(list((out / "new").rglob("*"))):
                raise RuntimeError(f"{name} did not restore everything")
            costs.setdefault(name, []).append((first, again, came, stored))
            took = f"{first.wall:.1f}, {again.wall:.1f} and {came.wall:.1f} s"
            print(f"  round {number + 1} of {rounds}, {name}: {took}", flush=True)
    shutil.rmtree(out, ignore_errors=True)
    rows = []
    for name, samples in costs.items():
        ours = [theirs[0].wall / one[0].wall for one, theirs in zip(costs["lucid"], samples, strict=True)]
        back = [theirs[2].wall / one[2].wall for one, theirs in zip(costs["lucid"], samples, strict=True)]
        rows.append(
            [
                name,
                spread([size / 1e6 / one[0].wall for one in samples], "{:.0f}"),
                spread([one[0].cpu * 1e9 / size for one in samples], "{:.1f}"),
                spread([one[1].wall for one in samples], "{:.1f}"),
                spread([size / 1e6 / one[2].wall for one in samples], "{:.0f}"),
                spread([one[2].cpu * 1e9 / size for one in samples], "{:.1f}"),
                f"{statistics.median(one[3] for one in samples) / size:.3f}",
                spread(ours),
                spread(back),
            ]
        )
    heads = [
        "",
        "backup MB/s",
        "CPU-s/GB",
        "unchanged, s",
        "restore MB/s",
        "CPU-s/GB",
        "stored",
        "time ÷ ours",
        "restore ÷ ours",
    ]
    table([heads, *rows])
