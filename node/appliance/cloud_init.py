"""The seed of a machine: files for cloud-init that make a stock Ubuntu Server image a node at its first start.

    user-data          who may log in, the network's file, and a script with its unit (firstboot.py)
    network-config     cable and Wi-Fi
    meta-data          which first start this is
    lucid-node_….deb   the program

The script ends when the node runs. Whatever stops it, as a cable that is not plugged in yet, it is tried again every minute, also
after a restart. Nothing here is secret but the Wi-Fi's hashed passphrase, which opens that Wi-Fi alone.
Source: cloud-init's NoCloud data source and its modules; netplan's reference; IEEE 802.11i, annex H.4 (passphrase to key).
"""

import json
import re
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import pbkdf2_hmac, sha256
from typing import Any, Final

from node.appliance import firstboot
from node.exits import UsageError

SSID_BYTES_MAX: Final = 32
PASSPHRASE: Final = range(8, 64)


@dataclass(frozen=True, slots=True)
class Seed:
    """What a machine's first start goes by."""

    package: str
    """The file's name of the Debian package."""
    network: bytes
    """The network's file."""
    name: str = "lucid"
    """Of the machine."""
    quota_gb: int | None = None
    time_zone: str | None = None
    keys: tuple[str, ...] = ()
    """SSH keys that may log in."""
    wifi: str | None = None
    wifi_key: str | None = None
    """As `hashed` makes it."""
    country: str | None = None
    releases: str | None = None
    """Where the node takes new releases from."""
    root: bytes = b""
    """Whose signatures count for them."""

    def files(self) -> Mapping[str, str]:
        """The text of each file, by its name."""
        user = self._user_data()
        # Another seed is another first start, also on a machine that has had one.
        about = {"instance-id": f"lucid-{sha256(user.encode()).hexdigest()[:16]}", "local-hostname": self.name}
        return {"user-data": user, "meta-data": _yaml(about), "network-config": _yaml(self._network_config())}

    def _user_data(self) -> str:
        files = [
            _file(firstboot.NETWORK, self.network, "0644"),
            _file(firstboot.SETUP, firstboot.script(self.package, self.quota_gb, self.releases).encode(), "0755"),
            _file("/etc/systemd/system/lucid-setup.service", firstboot.UNIT.encode(), "0644"),
        ]
        if self.releases:
            files.append(_file(f"{firstboot.NETWORK}.root.json", self.root, "0644"))
        data: dict[str, Any] = {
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

    def _network_config(self) -> dict[str, Any]:
        found: dict[str, Any] = {
            "version": 2,
            "ethernets": {"wired": {"match": {"name": "e*"}, "dhcp4": True, "optional": True}},
        }
        if self.wifi is not None:
            points = {self.wifi: {"password": self.wifi_key}}
            air: dict[str, Any] = {"dhcp4": True, "optional": True, "access-points": points}
            if self.country:
                air["regulatory-domain"] = self.country
            found["wifis"] = {"wlan0": air}
        return found


def hashed(wifi: str, passphrase: str) -> str:
    """The key of a Wi-Fi, which its name and passphrase make; 64 hex digits are one already. Raises Usage."""
    if re.fullmatch(r"[0-9A-Fa-f]{64}", passphrase):
        return passphrase.lower()
    if len(passphrase) not in PASSPHRASE or not (passphrase.isascii() and passphrase.isprintable()):
        raise UsageError(
            "no Wi-Fi has this passphrase: it has 8 to 63 letters, digits and signs, without umlauts or accents"
        )
    return pbkdf2_hmac("sha1", passphrase.encode(), wifi.encode(), 4096, 32).hex()


def _file(path: str, content: bytes, mode: str) -> dict[str, str]:
    return {"path": path, "permissions": mode, "encoding": "b64", "content": b64encode(content).decode()}


def _yaml(data: Mapping[str, Any]) -> str:
    """A line for each entry, its value in JSON, which is YAML as well: what people typed stays text."""
    return "".join(f"{name}: {json.dumps(value, ensure_ascii=False)}\n" for name, value in data.items())
