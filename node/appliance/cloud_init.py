"""A cloud-init seed, which turns a stock Ubuntu Server image into a node on its first boot.

    user-data          SSH keys, the network file, and the set-up script with its unit (firstboot.py)
    network-config     Ethernet and Wi-Fi
    meta-data          the instance ID
    lucid-node_….deb   the program

The script ends when the node runs. If anything stops it, such as an unplugged cable, it is retried every minute, also
after a reboot. The seed's only secret is the hashed Wi-Fi passphrase, which gives access to that Wi-Fi network alone.

Source: cloud-init's NoCloud data source and its modules; netplan's reference; IEEE 802.11i, annex H.4 (passphrase to
key); the MBR partition table, 16 bytes for each of four partitions; mtools(1), `IMAGE@@OFFSET`.
"""

import json
import re
import shutil
import subprocess
import tempfile
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from hashlib import pbkdf2_hmac, sha256
from pathlib import Path
from typing import Final

from node.appliance import firstboot
from node.exits import UnavailableError, UsageError, reason
from node.text.console import shell_word
from pipeline import durable
from pipeline.system_packages import install_command

SSID_BYTES_MAX: Final = 32
PASSPHRASE: Final = range(8, 64)
SECTOR: Final = 512
_TABLE: Final = 446
_FAT: Final = {0x01, 0x04, 0x06, 0x0B, 0x0C, 0x0E, 0xEF}
"""The partition types that hold a FAT file system."""
_PACKED: Final = {b"\xfd7zXZ": "xz -d", b"\x1f\x8b": "gunzip", b"PK\x03\x04": "unzip", b"\x28\xb5\x2f\xfd": "unzstd"}


@dataclass(frozen=True, slots=True)
class Seed:
    """The settings from which cloud-init sets up a node at a machine's first boot."""

    package: str
    """The file name of the Debian package."""
    network: bytes
    """The content of the network file, or nothing for a node without a network."""
    name: str = "lucid"
    """The host name."""
    quota_gb: int | None = None
    time_zone: str | None = None
    keys: tuple[str, ...] = ()
    """The authorised SSH keys."""
    wifi: str | None = None
    wifi_key: str | None = None
    """The pre-shared key, in hexadecimal."""
    country: str | None = None
    releases: str | None = None
    """The location of the release repository for automatic updates."""
    root: bytes = b""
    """The TUF root that releases must be signed under."""
    device: firstboot.FirstDevice | None = None

    def files(self) -> Mapping[str, str]:
        """Return the text of each cloud-init file, by file name."""
        user, network = self._user_data(), _yaml(self._network_config())
        # cloud-init applies a seed, including its network settings, to a machine that has booted before only if the
        # instance ID is new.
        instance = f"lucid-{sha256((user + network).encode()).hexdigest()[:16]}"
        about = {"instance-id": instance, "local-hostname": self.name}
        return {"user-data": user, "meta-data": _yaml(about), "network-config": network}

    def _user_data(self) -> str:
        script = firstboot.script(self.package, self.quota_gb, self.releases, self.device, joins=bool(self.network))
        files = [
            *([_file(firstboot.NETWORK, self.network, "0644")] if self.network else []),
            _file(firstboot.SETUP, script.encode(), "0755"),
            _file("/etc/systemd/system/lucid-setup.service", firstboot.UNIT.encode(), "0644"),
        ]
        if self.releases:
            files.append(_file(f"{firstboot.NETWORK}.root.json", self.root, "0644"))
        data: dict[str, object] = {
            "hostname": self.name,
            "ssh_pwauth": False,
            "write_files": files,
            "runcmd": [["systemctl", "enable", "--now", "--no-block", "lucid-setup"]],
        }
        if self.time_zone:
            data["timezone"] = self.time_zone
        if self.keys:
            data["ssh_authorized_keys"] = list(self.keys)
        return f"#cloud-config\n{_yaml(data)}"

    def _network_config(self) -> dict[str, object]:
        network: dict[str, object] = {
            "version": 2,
            "ethernets": {"wired": {"match": {"name": "e*"}, "dhcp4": True, "optional": True}},
        }
        if self.wifi is not None:
            # With `password` alone, netplan also enables WPA3, which needs the passphrase and not its hash. A router
            # that offers both would then be tried with WPA3. Source: netplan, src/networkd.c, append_wpa_auth_conf.
            points = {self.wifi: {"auth": {"key-management": "psk", "password": self.wifi_key}}}
            air: dict[str, object] = {"dhcp4": True, "optional": True, "access-points": points}
            if self.country:
                air["regulatory-domain"] = self.country
            network["wifis"] = {"wlan0": air}
        return network


def write_seed(seed: Seed, package: Path, target: Path) -> None:
    """Write a seed to a directory or a card image. The package comes first, because the rest is useless without it."""
    files, name = seed.files(), seed.package
    try:
        if target.is_file():
            with tempfile.TemporaryDirectory(prefix="seed-") as folder:
                staging = Path(folder)
                (staging / name).symlink_to(package.resolve())
                for other_name, text in files.items():
                    (staging / other_name).write_text(text, encoding="utf-8")
                copy_into(target, [staging / name, *(staging / file for file in files)])
            return
        target.mkdir(exist_ok=True)
        durable.sync_name(target)
        with suppress(shutil.SameFileError):  # the package is already there
            shutil.copyfile(package, target / name)  # in place, because a card may have no room for two
        durable.sync(target / name)
        for other_name, text in files.items():
            durable.replace(target / other_name, text.encode(), 0o644)
    except OSError as error:
        raise UnavailableError(f"{error.filename or target} cannot be written: {reason(error)}") from error


def boot_offset(image: Path) -> int:
    """Return the byte offset of the first FAT partition; 0 if the image is itself one. Raises UsageError or OSError."""
    with image.open("rb") as file:
        head = file.read(SECTOR)
    for magic, unpack in _PACKED.items():
        if head.startswith(magic):
            raise UsageError(f"{image} is compressed: unpack it first with `{unpack} {shell_word(image)}`")
    if len(head) < SECTOR or head[510:] != b"\x55\xaa":
        raise UsageError(f"{image} is not a disk image: give the .img file that you would write to a card")
    if head[54:57] == b"FAT" or head[82:85] == b"FAT":
        return 0
    for at in range(_TABLE, _TABLE + 64, 16):
        if head[at + 4] in _FAT:
            return int.from_bytes(head[at + 8 : at + 12], "little") * SECTOR
    raise UsageError(f"{image} has no boot partition for cloud-init's files: use Ubuntu Server for Raspberry Pi")


def copy_into(image: Path, files: Sequence[Path]) -> None:
    """Copy files into the boot partition, replacing any of the same name, without mounting it.

    Raises UsageError, UnavailableError or OSError.
    """
    partition = f"{image}@@{boot_offset(image)}"
    if shutil.which("mcopy") is None:
        raise UnavailableError(f"mtools is required to write into disk images: {install_command('mtools')}")
    done = subprocess.run(
        ["mcopy", "-o", "-i", partition, *map(str, files), "::/"], capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise UnavailableError(f"cannot write to {image}: {' '.join(done.stderr.split())}")
    durable.sync(image)


def derive_wifi_key(wifi: str, passphrase: str) -> str:
    """Derive a Wi-Fi network's pre-shared key from its name and passphrase; 64 hex digits are taken as the key.

    Raises UsageError.
    """
    if re.fullmatch(r"[0-9A-Fa-f]{64}", passphrase):
        return passphrase.lower()
    if len(passphrase) not in PASSPHRASE or not (passphrase.isascii() and passphrase.isprintable()):
        raise UsageError("a Wi-Fi passphrase must have 8 to 63 printable ASCII characters, without umlauts or accents")
    return pbkdf2_hmac("sha1", passphrase.encode(), wifi.encode(), 4096, 32).hex()


def _file(path: str, content: bytes, mode: str) -> dict[str, str]:
    return {"path": path, "permissions": mode, "encoding": "b64", "content": b64encode(content).decode()}


def _yaml(data: Mapping[str, object]) -> str:
    """Write each entry's value as JSON, which is valid YAML. Users' text then cannot change the structure."""
    return "".join(f"{name}: {json.dumps(value, ensure_ascii=False)}\n" for name, value in data.items())
