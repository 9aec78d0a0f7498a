"""Drop-ins that make systemd mount the node's disks whenever they are plugged in.

systemd mounts an entry of /etc/fstab at boot only, and a server has no desktop that would do it later.

Source: systemd.device(5), systemd.mount(5).
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.appliance.unit import Service, unit_name
from node.home.mounts import configured_mounts
from pipeline import durable

_DROP_IN: Final = "lucid-node.conf"
_HEADER: Final = "# Written by `lucid-node service install`.\n[Unit]\n"
_NOT_AT_ONCE: Final = frozenset({"noauto", "x-systemd.automount"})


def wanted_drop_ins(service: Service, units: Path) -> dict[Path, str]:
    """Return the text of each drop-in that a service needs in the directory `units`."""
    wants: dict[str, list[str]] = {}
    for mount in configured_mounts():
        is_used = any(path.is_relative_to(mount.point) for path in service.writes)
        is_required = service.home.is_relative_to(mount.point)  # the service does not outlive such a disk
        if mount.device is not None and is_used and not is_required and _NOT_AT_ONCE.isdisjoint(mount.options):
            wants.setdefault(unit_name(mount.device, "device"), []).append(unit_name(mount.point, "mount"))
    return {
        units / f"{device}.d" / _DROP_IN: f"{_HEADER}Wants={' '.join(names)}\n"
        for device, names in wants.items()
        if device and all(names)
    }


def replace_drop_ins(wanted: Mapping[Path, str], units: Path) -> None:
    """Write drop-ins, and remove our other ones. The caller reloads systemd. Raises OSError."""
    for file in set(units.glob(f"*.device.d/{_DROP_IN}")) - set(wanted):
        durable.remove(file)
        with suppress(OSError):  # it has the administrator's drop-ins too
            file.parent.rmdir()
    for file, text in wanted.items():
        file.parent.mkdir(mode=0o755, exist_ok=True)
        durable.sync_name(file.parent)
        durable.replace(file, text.encode(), 0o644)
