"""A machine's cloud-init seed is valid for cloud-init, netplan and the shell, whatever the user typed."""

import json
import subprocess
from base64 import b64decode
from pathlib import Path
from typing import Any

import pytest

from node.appliance.cloud_init import Seed, boot_offset, derive_wifi_key
from node.exits import UsageError
from tests.node.appliance.seeds import read
from tests.node.command_line import Typed

pytestmark = [pytest.mark.component, pytest.mark.extended]

CLOUD_INIT = Path("/usr/lib/python3/dist-packages/cloudinit/config/schemas/schema-cloud-config-v1.json")
SSH = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ8f me@home"


def test_wifi_key_matches_the_standards_vectors() -> None:
    """IEEE 802.11i, annex H.4.1, both test cases."""
    assert derive_wifi_key("IEEE", "password") == "f42c6fc52df0ebef9ebb4b90b38a5f902e83fe1b135a70e23aed762e9710a12e"
    assert (
        derive_wifi_key("ThisIsASSID", "ThisIsAPassword")
        == "0dc0d6eb90555ed6419756b9a15ec3e3209b63df707dd508d14581f8982721af"
    )
    assert derive_wifi_key("x", "AB" * 32) == "ab" * 32
    for wrong in ("sieben7", "x" * 64, "Schlüssel!"):
        with pytest.raises(UsageError, match="8 to 63 printable"):
            derive_wifi_key("x", wrong)


def test_user_input_reaches_the_seed_normalised(required_options: dict[str, str], typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "wifi").write_bytes("\ufeffMein WLAN geheim\r\n".encode("utf-16-le"))
    (tmp_path / "key.pub").write_bytes(f"\ufeff{SSH}\r\n".encode())
    options = {
        **required_options,
        "--wifi": '\u00a0Mu\u0308llers "Cafe\u0301": 5 GHz\u200b',
        "--wifi-passphrase-file": str(tmp_path / "wifi"),
        "--country": "de",
        "--time-zone": "america/argentina/buenos aires",
        "--ssh-key": str(tmp_path / "key.pub"),
        "--quota-gb": "0,2 TB",
        "--name": "Küche".replace("ü", "ue"),
    }
    code, result, _ = typed("image", "seed", tmp_path / "card", *(word for pair in options.items() for word in pair))
    assert (code, result["files"]) == (0, ["user-data", "meta-data", "network-config", "lucid-node_arm64.deb"])
    texts = {name: (tmp_path / "card" / name).read_text() for name in result["files"][:3]}
    assert "geheim" not in "".join(texts.values())
    name = 'Müllers "Café": 5 GHz'
    assert read(texts["network-config"])["wifis"]["wlan0"] == {
        "dhcp4": True,
        "optional": True,
        "access-points": {
            name: {"auth": {"key-management": "psk", "password": derive_wifi_key(name, "Mein WLAN geheim")}}
        },
        "regulatory-domain": "DE",
    }
    user = read(texts["user-data"])
    assert (user["timezone"], user["hostname"]) == ("America/Argentina/Buenos_Aires", "kueche")
    assert user["ssh_authorized_keys"] == [SSH]
    files = {one["path"]: b64decode(one["content"]) for one in user["write_files"]}
    assert files["/etc/lucid-node.network"] == Path(required_options["--network"]).read_bytes()
    script = files["/usr/local/sbin/lucid-setup"]
    assert b"--network /etc/lucid-node.network --quota-gb 200\n" in script
    subprocess.run(["shellcheck", "--exclude=SC1091", "-"], input=script, check=True)
    _valid(tmp_path / "card" / "user-data", user)


def _valid(file: Path, user: dict[str, Any]) -> None:
    """Validate against cloud-init's own schema, and check for unknown keys, which the schema ignores."""
    if not CLOUD_INIT.exists():
        pytest.fail("cloud-init is not installed")
    said = subprocess.run(["cloud-init", "schema", "--config-file", file], capture_output=True, text=True, check=False)
    assert said.returncode == 0, said.stderr
    assert said.stdout in {f"Valid cloud-config: {file}\n", f"Valid schema {file}\n"}  # Debian 12 and Debian 13
    modules = json.loads(CLOUD_INIT.read_text())["$defs"].values()
    assert {*user} <= {name for module in modules for name in module.get("properties", ())}


@pytest.mark.parametrize(
    ("option", "value", "said"),
    [
        ("--wifi", "x" * 33, "not a valid Wi-Fi name"),
        ("--country", "Germany", "two letters"),
        ("--country", "uk", "GB for the United Kingdom"),
        ("--country", "XY", "not a country code"),
        ("--time-zone", "Berlin", "Europe/Berlin"),
        ("--name", "my_pi", "not a valid host name"),
        ("--ssh-key", "private", "is a private key"),
        ("--ssh-key", "words", "no public SSH key"),
        ("--package", "words", "not a Debian package of lucid-node"),
        ("--releases", "http://x.onion", "must be used together"),
    ],
)
def test_unusable_option_is_rejected_with_a_message(
    option: str, value: str, said: str, required_options: dict[str, str], typed: Typed, tmp_path: Path
) -> None:
    (tmp_path / "private").write_text("-----BEGIN OPENSSH PRIVATE KEY-----\n")
    (tmp_path / "words").write_text("hello\n")
    made = tmp_path / value if (tmp_path / value).exists() else value
    options = {**required_options, option: str(made)}
    code, _, told = typed("image", "seed", tmp_path / "card", *(word for pair in options.items() for word in pair))
    assert code == 2
    assert said in told
    assert not (tmp_path / "card").exists()


def test_wifi_without_a_country_gets_a_warning(required_options: dict[str, str], typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "wifi").write_text("a passphrase\n")
    options = {**required_options, "--wifi": "Home", "--wifi-passphrase-file": str(tmp_path / "wifi")}
    words = [word for pair in options.items() for word in pair]
    for country in ((), ("--country", "GB")):
        code, _, told = typed("image", "seed", tmp_path / "card", *words, *country)
        assert (code, "--country" in told) == (0, not country)


def test_seed_is_written_into_an_existing_disk_image(
    required_options: dict[str, str], typed: Typed, tmp_path: Path
) -> None:
    """The image is like an SD card's: a partition table and a FAT partition that starts at 1 MB."""
    image, start = tmp_path / "card.img", 2048
    row = bytes([0, 0, 0, 0, 0x0C, 0, 0, 0]) + start.to_bytes(4, "little") + (8192).to_bytes(4, "little")
    with image.open("wb") as file:
        file.write(bytes(446) + row + bytes(48) + b"\x55\xaa")
        file.truncate((start + 8192) * 512)
    fat = f"{image}@@{start * 512}"
    subprocess.run(["mformat", "-i", fat, "-T", "8192", "::"], check=True)
    (tmp_path / "cmdline.txt").write_text("quiet")
    subprocess.run(["mcopy", "-i", fat, tmp_path / "cmdline.txt", "::/user-data"], check=True)
    assert boot_offset(image) == start * 512
    for _ in range(2):  # the second seed replaces the first
        assert typed("image", "seed", image, *(word for pair in required_options.items() for word in pair))[0] == 0
    listed = subprocess.run(["mdir", "-b", "-i", fat], capture_output=True, text=True, check=True).stdout.split()
    assert sorted(listed) == ["::/lucid-node_arm64.deb", "::/meta-data", "::/network-config", "::/user-data"]
    said = subprocess.run(["mtype", "-i", fat, "::/user-data"], capture_output=True, text=True, check=True).stdout
    assert read(said)["hostname"] == "lucid"


def test_compressed_or_invalid_image_is_reported(tmp_path: Path) -> None:
    for head, said in ((b"\xfd7zXZ\0", "xz -d"), (bytes(600), "not a disk image"), (b"", "not a disk image")):
        (tmp_path / "x").write_bytes(head)
        with pytest.raises(UsageError, match=said):
            boot_offset(tmp_path / "x")
    (tmp_path / "x").write_bytes(bytes(510) + b"\x55\xaa")
    with pytest.raises(UsageError, match="no boot partition"):
        boot_offset(tmp_path / "x")


def test_package_already_in_the_destination_is_not_truncated(
    required_options: dict[str, str], typed: Typed, tmp_path: Path
) -> None:
    card, given = tmp_path / "card", ("--network", required_options["--network"], "--package")
    assert typed("image", "seed", card, *given, required_options["--package"])[0] == 0
    (package,) = card.glob("*.deb")
    assert typed("image", "seed", card, *given, package)[0] == 0
    assert package.read_bytes() == Path(required_options["--package"]).read_bytes()


def test_different_seed_triggers_a_new_first_boot() -> None:
    one, same, other = (Seed("p.deb", network).files()["meta-data"] for network in (b"1", b"1", b"2"))
    assert one == same != other


@pytest.mark.parametrize("change", [{"wifi": "other"}, {"wifi_key": "b" * 64}, {"country": "FR"}])
def test_corrected_wifi_settings_trigger_a_new_first_boot(change):
    settings = {"wifi": "home", "wifi_key": "a" * 64, "country": "DE"}
    before, after = (Seed("p.deb", b"1", **each).files()["meta-data"] for each in (settings, settings | change))
    assert before != after
