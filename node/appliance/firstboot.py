"""The script that turns a freshly booted machine into a node, and the unit that runs it every minute until it succeeds.

Every step can be interrupted by a power cut and repeated. The node starts only after its owner has taken the recovery
kit (keys, passphrase, network file) off the card and put the kit's receipt back. A kit that disappears without a
receipt is written again, so neither deleting it nor ignoring it starts a node whose keys exist only on the card.
Source: the Tor Project's instructions for its Debian repository and for automatic updates; apt.conf(5), dpkg(1).
"""

from dataclasses import dataclass
from hashlib import sha256
from shlex import quote
from typing import Final

from node.appliance.installed_versions import DEFAULT_DIRECTORY
from node.appliance.recovery import GENERATED, SAVED
from node.appliance.tor_package import SIGNING_KEY

USER: Final = "lucid-node"
HOME: Final = "/var/lib/lucid-node/home"
SETUP: Final = "/usr/local/sbin/lucid-setup"
NETWORK: Final = "/etc/lucid-node.network"
PROGRESS: Final = "/var/lib/lucid-setup"
DESKTOP_USER: Final = "lucid-desktop"
"""The account of the virtual desktop. Ubuntu forbids the sandbox's namespaces, and USER has no network but Tor."""
_DESKTOP_PACKAGES: Final = (
    " xvfb openbox xterm tint2 jgmenu dbus-daemon fonts-dejavu-core ffmpeg libpangocairo-1.0-0 libpulse0 libxkbcommon0"
)

_START: Final = """\
#!/bin/sh
# Sets up this machine as a Lucid node. Completed steps are skipped.
set -eu
export DEBIAN_FRONTEND=noninteractive HOME=/root
. /etc/os-release
mkdir -p {progress}
card=/boot/firmware
if [ ! -e "$card"/{package} ]; then
    card=/run/lucid-seed
    mkdir -p "$card"
    [ -e "$card"/{package} ] || mount "$(blkid -L CIDATA || blkid -L cidata)" "$card"
fi
"""
_PACKAGES: Final = """\
apt() {{
    apt-get -y -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold "$@"
}}
if [ ! -e {progress}/{installed} ]; then
    set -- tor nftables unattended-upgrades{desktop_packages}
    if [ "$ID" = ubuntu ]; then
        # Ubuntu's own tor is too old for a public network. The keyring package renews this key before it expires.
        keyring=/usr/share/keyrings/deb.torproject.org-keyring.gpg
        GNUPGHOME=$(mktemp -d)
        export GNUPGHOME
        curl -fsS -o "$GNUPGHOME/key" https://deb.torproject.org/torproject.org/{tor_key}.asc
        gpg --batch --import "$GNUPGHOME/key"
        gpg --batch --export {tor_key} >"$GNUPGHOME/keyring"
        [ -s "$GNUPGHOME/keyring" ] || {{ echo "The download is not the Tor Project's signing key." >&2; exit 1; }}
        install -m 644 "$GNUPGHOME/keyring" "$keyring"
        echo "deb [signed-by=$keyring] https://deb.torproject.org/torproject.org $VERSION_CODENAME main" \\
            >/etc/apt/sources.list.d/tor.list
        set -- "$@" deb.torproject.org-keyring
    fi
    cat >/etc/apt/apt.conf.d/52lucid-node <<'END'
Unattended-Upgrade::Origins-Pattern {{ "origin=TorProject"; }};
APT::Periodic::Update-Package-Lists "1";
APT::Periodic::Unattended-Upgrade "1";
END
    # After a power cut apt refuses to work until dpkg has finished. What dpkg cannot finish alone, --fix-broken does.
    dpkg --force-confold --configure -a || echo "dpkg could not configure every package; apt will try."
    # Without this option an unreachable source is only a warning, and Ubuntu's tor would be installed.
    apt -o APT::Update::Error-Mode=any update
    cp "$card"/{package} /var/cache/apt/
    apt install --fix-broken --reinstall --allow-downgrades --no-install-recommends /var/cache/apt/{package} "$@"
    sync
    touch {progress}/{installed}
fi
systemctl enable tor
systemctl start tor@default
"""
_KEYS: Final = """\
id {user} >/dev/null 2>&1 || useradd --system --create-home --home-dir {parent} --shell /usr/sbin/nologin {user}
if [ ! -e {home}/vault ]; then
    rm -f {saved}
    (umask 077 && head -c 20 /dev/urandom | base32 >{passphrase})
    sync
fi
if [ ! -e {home}/vault ] || {{ [ -e {home}/node-id ] && [ ! -s {home}/node-id ]; }}; then
    lucid-node init --home {home} --passphrase-file {passphrase}{join}{quota}
fi
# An installed service has the permissions for the tor that was chosen then.
[ -e {parent}/served ] || /usr/lib/lucid-node/bin/python -I - {home} <<'END'
import os, sys
from pathlib import Path
from node.home.data_directory import Home
home = Home(Path(sys.argv[1]))
os.setgid(home.path.stat().st_gid)
os.setuid(home.path.stat().st_uid)
if home.is_unset("mode"):
    home.write_settings(dict(tor_mode="system", tor_control="/run/tor/control"))
END
place=$card
[ -w "$place" ] || place={progress}  # the seed is on a CD image
name=$(sha256sum <{passphrase} | cut -c 1-8)
kit=$place/lucid-recovery-$name
receipt=lucid-receipt-$name.txt
"""
_DEVICE: Final = """\
id {desktop_user} >/dev/null 2>&1 || useradd --create-home --shell /bin/bash {desktop_user}
if [ ! -e {progress}/{added} ]; then
    # An earlier kit lacks this device, and an interrupted attempt has lost the device's password.
    rm -rf {saved} "$kit" "$place/$receipt"
    lucid-node access revoke --home {home} -- {device} >/dev/null 2>&1 || true
    (umask 077 && lucid-node access add --home {home} --account {desktop_user}{totp} -- {device} >{progress}/access.txt)
    sed -i '/^Unattended access is off/d' {progress}/access.txt
    sync
    touch {progress}/{added}
fi
"""
_RECOVERY: Final = """\
if [ ! -e {saved} ]; then
    if [ ! -e "$kit" ] && [ ! -e "$place/$receipt" ]; then
        rm -rf "$place/.lucid-kit" {parent}/keys.backup
        mkdir "$place/.lucid-kit"
        lucid-node keys export --home {home} --passphrase-file {passphrase} --export-passphrase-file {passphrase} \\
            --out {parent}/keys.backup >/dev/null
        cat {parent}/keys.backup >"$place/.lucid-kit/keys.backup"
        rm {parent}/keys.backup
        cat {passphrase} >"$place/.lucid-kit/passphrase.txt"
        [ ! -e {network} ] || cat {network} >"$place/.lucid-kit/lucid.network"
        [ ! -e {progress}/access.txt ] || cat {progress}/access.txt >"$place/.lucid-kit/access.txt"
        echo "Copy this file to the card once the recovery kit is stored elsewhere." >"$place/.lucid-kit/$receipt"
        cat >"$place/.lucid-kit/README.txt" <<END
{readme}END
        sync
        mv "$place/.lucid-kit" "$kit"
        sync
    fi
    if [ -e "$kit" ] || [ ! -e "$place/$receipt" ]; then
        echo "This Lucid node is waiting for you to save its recovery kit:"
        echo "1. Move the directory $kit to another computer."
        echo "2. Copy $receipt from there to $place."
        echo "To do this with a card reader, unplug this machine now. The drive is named system-boot."
        exit 1
    fi
    touch {saved}
fi
rm -f {progress}/access.txt
"""
_README: Final = """\
Recovery kit of a Lucid node

If the node's card fails, only this kit opens its recordings and backups.
Anyone who has the kit can play every recording. Store it in a safe place.

The node does not start until you have done this:
1. Move this whole directory to another computer, so that it is gone from the card.
2. Copy the file $receipt from there back to the top level of the card.
3. Put the card back into the node and plug it in.

To restore from a backup, run this in this directory:
  lucid-node backup restore NEW_HOME --from BACKUP --passphrase-file passphrase.txt

If there is a file access.txt, it has the link and the second factor with which
you open the node's desktop in Tor Browser, once the node has started.

If there is a file lucid.network, you can restore from the network instead:
  lucid-node keys import keys.backup --passphrase-file passphrase.txt
  lucid-node network join lucid.network
  lucid-node run --passphrase-file passphrase.txt
  lucid-node restore --all    (in a second terminal)

After "lucid-node keys rotate", export the keys again and replace keys.backup.
"""
_SERVICE: Final = """\
# While the releases cannot be reached this script comes here each minute, and the node must not restart each time.
if [ ! -e {parent}/served ]; then
    lucid-node service install --home {home} --passphrase-file {passphrase}
    touch {parent}/served
fi
systemctl start lucid-node  # returns once it answers
"""
_END: Final = """\
{follow}systemctl disable lucid-setup
echo "This Lucid node runs."
"""
_ACCESS: Final = """\
# Only once, so that the owner can turn access off while this script still waits for the releases.
if [ ! -e {progress}/{added}.on ]; then
    lucid-node access on --home {home} --passphrase-file {passphrase}
    touch {progress}/{added}.on
fi
"""
UNIT: Final = f"""\
[Unit]
Description=First start of the Lucid node
Wants=network-online.target
After=network-online.target local-fs.target

[Service]
Type=oneshot
ExecStart={SETUP}
Restart=on-failure
RestartSec=60
StandardOutput=journal+console

[Install]
WantedBy=multi-user.target
"""


@dataclass(frozen=True, slots=True)
class FirstDevice:
    """The device for which a machine turns unattended access on. The machine generates its link and second factor."""

    name: str
    totp: bool = False


def script(
    package: str, quota_gb: int | None, releases: str | None, device: FirstDevice | None = None, *, joins: bool = True
) -> str:
    """Return the first-boot shell script for a Debian package's file name, a disk quota and an update source."""
    follow = ""
    if releases:
        follow = f"lucid-node update follow {quote(releases)} --root {NETWORK}.root.json --home {HOME}\n"
        # so that the command on the PATH is the running version
        follow += f"ln -sfn {DEFAULT_DIRECTORY}/current/bin/lucid-node /usr/local/bin/\n"
    steps = (_DEVICE, _RECOVERY, _SERVICE, _ACCESS) if device else (_RECOVERY, _SERVICE)
    return "".join((_START, _PACKAGES, _KEYS, *steps, _END)).format(
        tor_key=SIGNING_KEY,
        package=quote(package),
        progress=PROGRESS,
        user=USER,
        parent=HOME.rpartition("/")[0],
        home=HOME,
        passphrase=GENERATED,
        saved=SAVED,
        network=NETWORK,
        readme=_README,
        quota="" if quota_gb is None else f" --quota-gb {quota_gb}",
        follow=follow,
        join=f" --network {NETWORK}" if joins else "",
        # The names of these marks differ, so that a later seed can add access to a machine that is already set up.
        installed="installed-desktop" if device else "installed",
        added=f"device-{sha256(repr(device).encode()).hexdigest()[:8]}",
        desktop_packages=_DESKTOP_PACKAGES if device else "",
        desktop_user=DESKTOP_USER,
        device=quote(device.name) if device else "",
        totp=" --totp" if device and device.totp else "",
    )
