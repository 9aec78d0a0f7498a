"""A cloud-init seed, which turns a stock Ubuntu Server image into a node on its first boot.

    user-data          SSH keys, the network file, and the set-up script with its unit (firstboot.py)
    network-config     Ethernet and Wi-Fi
    meta-data          the instance ID
    lucid-node_….deb   the program

The script ends when the node runs. If anything stops it, such as an unplugged cable, it is retried every minute, also
after a reboot. The seed's only secret is the hashed Wi-Fi passphrase, which gives access to that Wi-Fi network alone.

Source: cloud-init's NoCloud data source and its modules; netplan's reference; IEEE 802.11i, annex H.4 (passphrase to
key).
"""

import json
import re
import shutil
import tempfile
from base64 import b64encode
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from hashlib import pbkdf2_hmac, sha256
from pathlib import Path
from typing import Final

from node.appliance import firstboot
from node.appliance.boot_partition import BootPartition, boot_offset
from node.exits import UnavailableError, UsageError, reason
from pipeline import durable

SSID_BYTES_MAX: Final = 32
PASSPHRASE: Final = range(8, 64)
_COMMAND_LINES: Final = ("cmdline.txt", "current/cmdline.txt")
_PINNED_ID: Final = re.compile(rb"(\bds=nocloud\S*?);(?:i|instance-id)=[^;\s'\"]*")
"""Raspberry Pi Imager's customisation puts this on the kernel's command line, where it overrides the seed's ID."""
_CUSTOMISED: Final = (
    "the seed has replaced the user, SSH key and Wi-Fi that Raspberry Pi Imager had customised: "
    "give yours with --ssh-key and --wifi"
)
_OF_RASPBERRY_PI_OS: Final = "issue.txt"
_OTHER_SYSTEM: Final = "this card seems to have Raspberry Pi OS, where the seed does not work: use Ubuntu Server"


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


def write_seed(seed: Seed, package: Path, target: Path) -> list[str]:
    """Write a seed to a directory or a card image, and return warnings about what was there.

    The package comes first, because the rest is useless without it.
    """
    files, name = seed.files(), seed.package
    if target.name.lower().endswith((".img", ".img.xz")) and not target.exists():
        raise UsageError(f"there is no image {target}: to create it, add --base UBUNTU.img.xz --sha256 HEX")
    try:
        if target.is_file():
            warnings = seed_partition(seed, package, BootPartition(target, boot_offset(target), str(target)))
            durable.sync(target)
            return warnings
        target.mkdir(exist_ok=True)
        durable.sync_name(target)
        with suppress(shutil.SameFileError):  # the package is already there
            shutil.copyfile(package, target / name)  # in place, because a card may have no room for two
        durable.sync(target / name)
        for other_name, text in files.items():
            durable.replace(target / other_name, text.encode(), 0o644)
        warnings = [_OTHER_SYSTEM] if (target / _OF_RASPBERRY_PI_OS).exists() else []
        for file in filter(Path.is_file, (target / each for each in _COMMAND_LINES)):
            if (unpinned := _unpin(file.read_bytes())) is not None:
                durable.replace(file, unpinned, 0o644)
                warnings.append(_CUSTOMISED)
    except OSError as error:
        raise UnavailableError(f"{error.filename or target} cannot be written: {reason(error)}") from error
    return warnings


def seed_partition(seed: Seed, package: Path, partition: BootPartition) -> list[str]:
    """Write a seed into a card image, read it back, and return warnings. Raises CommandError or OSError."""
    warnings = [_OTHER_SYSTEM] if _OF_RASPBERRY_PI_OS in partition.names() else []
    with tempfile.TemporaryDirectory(prefix="seed-") as folder:
        staging = Path(folder)
        (staging / seed.package).symlink_to(package.resolve())
        for name, text in seed.files().items():
            (staging / name).write_text(text, encoding="utf-8")
        files = [staging / name for name in (seed.package, *seed.files())]
        partition.check_room(files)
        for file in files:
            partition.write(file, file.name)
        for name in partition.names().intersection(_COMMAND_LINES):
            if (unpinned := _unpin(partition.read(name))) is not None:
                (staging / "unpinned").write_bytes(unpinned)
                partition.write(staging / "unpinned", name)
                warnings.append(_CUSTOMISED)
    return warnings


def _unpin(command_line: bytes) -> bytes | None:
    """Return a kernel's command line without its instance ID, or None if it has none."""
    unpinned, count = _PINNED_ID.subn(rb"\1", command_line)
    return unpinned if count else None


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
