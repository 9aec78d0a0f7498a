"""`image seed --base`: a flashable image from a download, on a base that sfdisk and mtools have made."""

import hashlib
import lzma
import subprocess
from random import Random

import pytest

from tests.node.appliance.seeds import read

pytestmark = [pytest.mark.component, pytest.mark.extended]

MB = 1 << 20
PINNED = "console=tty1 ds=nocloud;i=rpi-imager-1;h=pi rootwait\n"
UNPINNED = "console=tty1 ds=nocloud;h=pi rootwait\n"


def mtools(program, image, *words, **options):
    command = [program, "-i", f"{image}@@{MB}", *words]
    return subprocess.run(command, check=True, capture_output=True, text=True, **options).stdout


def make_base(folder, *, label="system-boot", files=None):
    image = folder / "base.img"
    image.write_bytes(Random(1).randbytes(6 * MB) + bytes(3 * MB))
    subprocess.run(["/sbin/sfdisk", "-q", image], input="label: dos\n2048,4M,c\n10240,,83\n", text=True, check=True)
    mtools("mformat", image, "-T", "8192", "-v", label, "::")
    for name, text in ({"user-data": "#cloud-config\n", "cmdline.txt": PINNED} if files is None else files).items():
        mtools("mcopy", image, "-", f"::/{name}", input=text)
    return image


def packed(image, cut=None):
    (file := image.with_suffix(".img.xz")).write_bytes(lzma.compress(image.read_bytes(), preset=0)[:cut])
    return file


@pytest.fixture
def seed(typed, required_options, tmp_path):
    def run(base, sha256=None, place="lucid.img"):
        digest = sha256 or hashlib.sha256(base.read_bytes()).hexdigest()
        words = [word for pair in required_options.items() for word in pair]
        code, _, error = typed("image", "seed", tmp_path / place, "--base", base, "--sha256", digest, *words)
        assert (tmp_path / place).exists() == (code == 0) or "exists" in error
        return code, error

    return run


@pytest.mark.parametrize("pack", [packed, lambda image: image])
def test_only_the_boot_partition_changes(pack, seed, tmp_path):
    base = make_base(tmp_path)
    digest = hashlib.sha256(pack(base).read_bytes()).hexdigest()
    assert seed(pack(base), f"{digest.upper()} *ubuntu.img.xz")[0] == 0
    before, after = base.read_bytes(), (image := tmp_path / "lucid.img").read_bytes()
    assert (after[:MB], after[5 * MB :]) == (before[:MB], before[5 * MB :])
    assert read(mtools("mtype", image, "::/user-data"))["hostname"] == "lucid"
    assert mtools("mtype", image, "::/cmdline.txt") == UNPINNED
    assert seed(pack(base))[0] == 2
    assert image.read_bytes() == after


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"label": "bootfs"}, "would ignore the seed"),
        ({"files": {}}, "would ignore the seed"),
        ({"files": {"user-data": "", "lucid-receipt-1.txt": ""}}, "would get that node's keys"),
    ],
)
def test_unsuitable_base_is_refused(options, cause, seed, tmp_path):
    code, error = seed(make_base(tmp_path, **options))
    assert (code, cause in error) == (2, True), error


def test_base_without_room_is_refused(seed, tmp_path):
    base = make_base(tmp_path)
    free = int("".join(filter(str.isdigit, mtools("mdir", base, "::").strip().splitlines()[-1])))
    mtools("mcopy", base, "-", "::/kernel", input="x" * (free - 4096))
    code, error = seed(base)
    assert (code, "but the seed needs" in error) == (2, True), error


def test_package_for_another_processor_is_refused_for_a_pi(seed, tmp_path, monkeypatch):
    monkeypatch.setattr("node.updates.debian.control_fields", lambda _: {"Architecture": "amd64", "Version": "1"})
    code, error = seed(make_base(tmp_path, files={"user-data": "", "config.txt": ""}))
    assert (code, "another processor" in error) == (2, True)


def test_wrong_download_is_refused(seed, tmp_path):
    base = make_base(tmp_path)
    for (code, error), wanted in (
        (seed(base, "0" * 64), (1, "download it again")),
        (seed(packed(base, cut=-100)), (1, "cannot be unpacked")),
        (seed(base, "0" * 63), (2, "not a SHA-256")),
        (seed(base, place="card"), (2, "ends in .img")),
    ):
        assert (code, wanted[1] in error) == (wanted[0], True), error


def test_name_of_an_image_never_becomes_a_directory(typed, required_options, tmp_path):
    code, _, error = typed(
        "image", "seed", tmp_path / "Pi.IMG", *(w for pair in required_options.items() for w in pair)
    )
    assert (code, "--base" in error, (tmp_path / "Pi.IMG").exists()) == (2, True, False)


def test_mounted_card_loses_its_pinned_id(typed, required_options, tmp_path):
    (card := tmp_path / "card").mkdir()
    (card / "cmdline.txt").write_text(PINNED)
    (card / "issue.txt").touch()
    code, _, error = typed("image", "seed", card, *(word for pair in required_options.items() for word in pair))
    assert (code, "Imager had customised" in error, "Raspberry Pi OS" in error) == (0, True, True)
    assert (card / "cmdline.txt").read_text() == UNPINNED
