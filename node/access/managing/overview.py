"""The state of unattended access, as the command and the web UI show it."""

from base64 import b32encode
from typing import TypedDict

from node.access.calls import ListenerState, apply_changes
from node.access.desktops.sandbox import desktop_files
from node.access.desktops.transfers import transfer_directory
from node.access.devices import AccessDevice, DesktopChoice, DeviceState, device_state, load_record
from node.access.visiting.valid_settings import settings_warning
from node.appliance.access_units import ACCESS_UNIT
from node.appliance.service import served_home
from node.home.data_directory import Home
from node.sharing.links.link import DeviceLink
from node.text.console import shell_word
from node.tor.reachability import AddressState
from node.virtual_desktops.application.command import application_name
from pipeline.clock import wall_ms
from pipeline.proofs.rights import CONTROL


class AccessDeviceRow(TypedDict):
    """A device, without its secrets."""

    name: str
    state: DeviceState
    factor: str
    rights: list[str]
    desktop: str
    account: str
    sandbox: bool
    session_command: str
    application: str
    """Only the program's name, because its arguments may hold a password."""
    home: str | None
    transfers: str | None
    """The directory of its uploads and downloads, if it may make any."""
    layout: str
    storage_bytes: int | None
    """The sandbox's limit, or None for the default."""
    network: str
    """What the sandbox can connect to: `host`, `internet` or `none`."""
    owner: bool
    needs_admission: bool
    admission_warning: str
    idle_s: int | None
    has_policy: bool
    added: int
    expires: int | None
    last_used: int | None
    session: str | None
    """The session of its visit; empty while that starts, and None without a visit."""
    waiting: bool
    """Whether that visit waits for the owner's admission."""
    desktop_running: bool
    desktop_failing: bool
    """Whether that desktop shows only that its command has failed."""
    desktop_unprotected: bool
    """Whether that desktop is still in the sandbox of 0.7.0 or earlier."""


class AccessOverview(TypedDict):
    """Whether devices can come in, and which."""

    on: bool
    running: bool
    at_boot: bool
    published: bool
    reachability: str
    problem: str
    settings_problem: str
    address: str | None
    client_auth: bool
    devices: list[AccessDeviceRow]


def access_overview(home: Home) -> AccessOverview:
    """Describe unattended access. Blocks, and raises CommandError."""
    home.check()
    record, listener, now = load_record(home), apply_changes(home), wall_ms()

    def row(device: AccessDevice) -> AccessDeviceRow:
        return AccessDeviceRow(
            name=device.name,
            state=device_state(home, device, now),
            factor=device.factor.name.lower(),
            rights=[*device.rights],
            desktop=device.desktop.choice.name.lower(),
            account=device.desktop.account,
            sandbox=device.desktop.has_sandbox,
            session_command=device.desktop.session,
            application=device.desktop.application and application_name(device.desktop.application),
            home=sandbox_home(home, device),
            transfers=usable_transfers(home, device, listener),
            layout=device.desktop.layout,
            storage_bytes=device.desktop.storage_bytes,
            network=device.desktop.network,
            owner=device.is_owner,
            needs_admission=device.needs_admission,
            admission_warning=admission_warning(device),
            idle_s=device.idle_s,
            has_policy=device.policy is not None,
            added=device.added,
            expires=device.expires,
            last_used=device.last_used,
            session=listener["visits"].get(device.id) if listener else None,
            desktop_running=listener is not None and device.id in listener["desktops"],
            waiting=listener is not None and device.id in listener.get("waiting", ()),
            desktop_failing=listener is not None and device.id in listener.get("failing", ()),
            desktop_unprotected=listener is not None and device.id in listener.get("unprotected", ()),
        )

    return AccessOverview(
        on=record is not None and home.access_on.exists(),
        running=listener is not None,
        at_boot=served_home(ACCESS_UNIT) == home.path.resolve(),
        published=listener is not None and listener["published"],
        reachability=_reachability(listener),
        problem=listener["problem"] if listener else "",
        settings_problem=settings_warning(home) if home.access_on.exists() else "",
        address=record.address if record else None,
        client_auth=bool(record and record.client_key),
        devices=[row(device) for device in (record.devices if record else ())],
    )


def _reachability(listener: ListenerState | None) -> str:
    if listener is None:
        return AddressState.UNREACHABLE
    return listener.get("reachability", AddressState.REACHABLE if listener["published"] else AddressState.CONNECTING)


def sandbox_home(home: Home, device: AccessDevice) -> str | None:
    """Return where the home directory of a device's sandbox is stored, if it has one."""
    return str(desktop_files(home, device.id) / "home") if device.desktop.has_sandbox else None


def usable_transfers(home: Home, device: AccessDevice, listener: ListenerState | None) -> str | None:
    """Return the directory of a device's uploads and downloads, if it may make any."""
    return str(transfer_directory(home, device, listener)) if device.transfers_files else None


def client_key_text(key: bytes) -> str:
    """Return a client key as Tor Browser asks for it."""
    return b32encode(key).decode().rstrip("=")


def saving_command(link: DeviceLink) -> str:
    """Return the command with which a device that runs Lucid saves its link."""
    key = f" --client-key {client_key_text(link.client_key)}" if link.client_key else ""
    return f"lucid-node machines add NAME {shell_word(link.text())}{key}"


def admission_warning(device: AccessDevice) -> str:
    """Return how waiting for admission would shut the absent owner out; empty for a guest's device."""
    if not (device.is_owner and device.needs_admission):
        return ""
    return (
        f"“{device.name}” is your own device, but its visits wait until someone admits them. While you are away, "
        f"that shuts you out: undo it with `lucid-node access change {shell_word(device.name)} --admit auto`."
    )


def device_warnings(device: AccessDevice) -> list[str]:
    """Return what the owner must know about a device that was added or changed."""
    return [warning for warning in (separation_warning(device), admission_warning(device)) if warning]


def separation_warning(device: AccessDevice) -> str:
    """Return how a device's guest could reach the keys, the recordings and the device list; empty if they cannot."""
    if not CONTROL & {*device.rights}:
        return ""
    reach = "your keys, your recordings and the list of devices"
    if device.desktop.choice is not DesktopChoice.VIRTUAL:
        return f"On your logged-in desktop, “{device.name}” can do whatever you can, and can reach {reach}."
    if device.desktop.account:
        return f"If {device.desktop.account} may use sudo, “{device.name}” can reach {reach}."
    return "" if device.desktop.is_sandboxed else f"Without a sandbox, “{device.name}” can reach {reach}."
