"""The life of a flashed machine: Debian 13 in qemu, with its own tor, udev, AppArmor, USB disks and TPM.

The steps share one machine, because its first boot takes minutes. It starts with release 0.7.0, whose faults show that
the checks can fail. `pytest -s` prints each step.
"""

import os
import re
import shutil
import subprocess
import time

import pytest
import trio

from node.appliance.firstboot import DESKTOP_USER, HOME, USER
from node.appliance.recovery import GENERATED
from node.appliance.tor_account import ENTRANCES
from pipeline.proofs.wording import CLOCK_BEHIND
from tests.system.link_guest import LIVE
from tests.system.servers import tor_browser
from tests.system.waiting import awaited
from tests.system.whole_machine.base_image import BOOT_AT, KEPT, ROOT, base_image, package_of, with_bytecode
from tests.system.whole_machine.club import CARD, open_club, wait_for_tor
from tests.system.whole_machine.qemu import PATIENCE_S

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(3 * 3600)]

RELEASE = "684557a2"
KEYS = f"--passphrase-file {GENERATED}"
AS_NODE = f"setpriv --reuid {USER} --regid {USER} --init-groups env HOME=/var/lib/lucid-node"
FSTAB = """\
LABEL=replicas /mnt/usb ext4 nofail,x-systemd.device-timeout=30 0 2
LABEL=backup /mnt/backup ext4 nofail,x-systemd.automount,x-systemd.device-timeout=1h 0 2
"""
"""A command that looks into the automount point without its disk would miss its deadline."""


def test_life_of_a_flashed_machine():
    if os.geteuid() != 0:
        pytest.fail("only root can build the machine's file system")
    with open_club() as club:
        machine = club.machine(base := base_image("amd64"), flash_release(club, base))
        began = time.monotonic()
        try:
            for step in STEPS:
                step(club, machine)
                print(f"{time.monotonic() - began:5.0f} s  {step.__name__}", flush=True)
        except BaseException:
            print((club.folder / "console").read_text(errors="replace")[-3000:])
            print(machine.attempt("journalctl -b -n 60 -u 'lucid-*' -u tor@default", 60)[1])
            raise


def flash_release(club, base):
    if not (package := KEPT / f"{RELEASE}.deb").exists():
        (checkout := club.folder / "release").mkdir(exist_ok=True)
        archive = subprocess.check_output(["git", "archive", RELEASE], cwd=ROOT)
        subprocess.run(["tar", "-x"], input=archive, cwd=checkout, check=True)
        subprocess.run([checkout / "lucid", "setup", "manual"], check=True)
        shutil.move(with_bytecode(package_of(checkout, "amd64", club.folder), club.folder / "release.deb"), package)
    return club.flash(base, package, "--access", "laptop")


def findings(machine, *, user=""):
    """Return the codes of what `doctor` finds."""
    return {one["code"] for one in machine.command("doctor", user=user, may_fail=True)["findings"]}


def until_status(machine, pattern):
    machine.until(f"lucid-node status --home {HOME} | grep -E '{pattern}'")


def record_at_founder(club):
    (club.folder / "input").write_bytes(content := os.urandom(200_000))
    return club.command("founder", "record", "--input", club.folder / "input")["session"], content


def until_stored(machine, count):
    machine.until(f"[ $(find /mnt/usb -name '*.replica' -size +150k | wc -l) -ge {count} ]")


def first_boot_with_the_release(club, machine):
    machine.power_on(has_tpm=True)
    club.set_up(machine)
    assert machine.run("hostname; cat /var/lib/cloud/data/instance-id").startswith("lucid\nlucid-")
    ping = ["network", "ping", machine.command("status")["node"], "--count", "1"]
    club.until("caller", ping, lambda result: "the host is unreachable" in str(result))


def release_seals_to_the_tpm(_club, machine):
    machine.run(f"usermod -aG tss {USER}")
    machine.run(f"lucid-node keys seal-tpm --home {HOME} {KEYS}; lucid-node service install --home {HOME} {KEYS}")


def upgrade_repairs_the_node(club, machine):
    package = with_bytecode(package_of(ROOT, "amd64", club.folder), club.folder / "new.deb")
    machine.run(f"umount {CARD}")
    subprocess.run(["mcopy", "-i", f"{machine.card}@@{BOOT_AT}", package, "::/new.deb"], check=True)
    machine.run(f"echo 3 >/proc/sys/vm/drop_caches; mount {CARD}; apt-get -y install --reinstall {CARD}/new.deb")
    club.wait_until_dialled(machine)
    assert machine.command("status")["tor"]["reachable"]
    assert "system_tor (enforce)" in machine.run("cat /sys/kernel/security/apparmor/profiles")
    assert machine.attempt("journalctl -k | grep 'apparmor=.DENIED.*system_tor.*lucid'")[0] == 1
    for user, code in (("debian-tor", 0), (DESKTOP_USER, 1), ("nobody", 1)):
        assert machine.attempt(f"runuser -u {user} -- test -w {ENTRANCES}/4001.socket")[0] == code, user


def device_visits(club, machine):
    sheet = machine.run("cat /srv/kit/access.txt")
    link, password = re.search(r"http://\S+", sheet)[0], re.search(r"shown only now: (\S+)", sheet)[1]
    machine.until(f"lucid-node access --home {HOME} --json | grep '\"published\": *true'")

    async def visit():
        async with tor_browser(club.tor) as guest:
            await guest.sign_in(link, password)
            await awaited("live picture", lambda: guest.page.run(f"return {LIVE}"), PATIENCE_S, pause_s=2)

            async def has_typed():
                await guest.click("canvas")
                await guest.enter("id -un >~/visitor")
                await trio.sleep(10)
                return (await trio.to_thread.run_sync(machine.attempt, "cat /home/*/visitor"))[1] == f"{DESKTOP_USER}\n"

            await awaited("typed command", has_typed, PATIENCE_S)
            await guest.click("#disconnect")

    trio.run(visit)
    machine.until(f"lucid-node sessions --home {HOME} --json | grep '\"complete\": *true'")
    assert machine.command(f"verify {machine.command('sessions')['sessions'][0]['session']}")["valid"]


def disks_are_set_up(club, machine):
    for name in ("replicas", "backup"):
        subprocess.run(["mke2fs", "-q", "-t", "ext4", "-L", name, club.folder / f"{name}.img", "4G"], check=True)
        machine.plug(name)
    machine.run(f"mkdir /mnt/usb /mnt/backup; printf '{FSTAB}' >>/etc/fstab; systemctl daemon-reload")
    machine.until("ls /dev/disk/by-label/replicas /dev/disk/by-label/backup")
    machine.run("systemctl start mnt-usb.mount mnt-backup.automount")
    machine.run(f"install -d -o {USER} -g {USER} /mnt/usb/lucid /mnt/backup/lucid")
    machine.run(f'sed -i \'s|^# replicas_at = ""|replicas_at = "/mnt/usb/lucid"|\' {HOME}/config.toml')
    machine.command(f"backup add /mnt/backup/lucid --name Spare {KEYS}")


def doctor_finds_the_unbound_passphrase(_club, machine):
    assert {"service.tpm", "service.outdated"} <= findings(machine) & findings(machine, user=AS_NODE)
    machine.run(f"lucid-node service install --home {HOME} {KEYS}; lucid-node access on --home {HOME} {KEYS}")
    machine.run(f"cp {GENERATED} /run/passphrase; shred -u {GENERATED}")
    assert not {"service.tpm", "service.outdated"} & (findings(machine) | findings(machine, user=AS_NODE))


def replugged_disk_restores_a_recording(club, machine):
    session, content = record_at_founder(club)
    until_stored(machine, 1)
    machine.unplug("replicas")
    machine.until("journalctl -b -u lucid-node | grep replicas.paused")
    assert "replicas.disk" in findings(machine)
    machine.plug("replicas")
    machine.until("journalctl -b -u lucid-node | grep replicas.resumed")
    for folder in (club.folder / "founder" / "chunks").iterdir():
        shutil.rmtree(folder)
    assert club.command("founder", "verify", session, may_fail=True)["exit"]
    club.until("founder", ["restore", session], lambda restored: restored["exit"] == 0)
    club.command("founder", "play", session, "--out", club.folder / "played")
    assert (club.folder / "played").read_bytes() == content


def frozen_disk_is_reported(club, machine):
    machine.run("fsfreeze --freeze /mnt/usb")
    record_at_founder(club)
    until_status(machine, "does not respond")
    assert "replicas.disk" in findings(machine)
    machine.run("fsfreeze --unfreeze /mnt/usb")
    until_stored(machine, 2)
    machine.until(f"! lucid-node status --home {HOME} | grep 'does not respond'")


def suspend(club, machine):
    machine.run("systemd-run --on-active=2 systemctl suspend")
    machine.wait_until_suspended()
    time.sleep(30)
    machine.wake()
    club.wait_until_dialled(machine)


def reboot_without_disks(_club, machine):
    boot = machine.run("cat /proc/sys/kernel/random/boot_id")
    machine.unplug("replicas")
    machine.unplug("backup")
    machine.run("systemd-run --on-active=2 systemctl reboot")
    machine.wait_for_other_boot(boot)


def disks_return(club, machine):
    wait_for_tor(machine)
    found = findings(machine)
    assert "replicas.disk" in found
    assert not {"backup.failed", "service.outdated"} & found, found
    assert not any(row["hanging"] for row in machine.command("backup destinations")["destinations"])
    assert machine.attempt("journalctl -b | grep 'automount request for /mnt'")[0] == 1
    assert machine.run("ls -A /mnt/usb") == ""
    machine.plug("replicas")
    machine.plug("backup")
    machine.until("journalctl -b -u lucid-node | grep replicas.resumed")
    machine.until(f"lucid-node backup --home {HOME}")
    club.wait_until_dialled(machine)


def reset(club, machine):
    machine.reset()
    wait_for_tor(machine)
    club.wait_until_dialled(machine)
    until_stored(machine, 2)


def clock_is_behind(_club, machine):
    machine.cut_power()
    machine.power_on(has_tpm=True, clock="1970-01-02T00:00:00")
    machine.run("systemctl start lucid-node; head -c 100000 /dev/urandom >/run/input")
    output = machine.run(f"lucid-node record --input /run/input --home {HOME} --json")
    assert "so this recording gets a wrong time" in output
    session = re.search(r'"session": *"(\w+)"', output)[1]
    assert CLOCK_BEHIND in machine.run(f"lucid-node verify {session} --home {HOME}")
    machine.run(f"date -s @{time.time()}; sed -i 's|^\\[store\\]$|&\\nretention = \"90d\"|' {HOME}/config.toml")
    machine.run(f"systemctl stop lucid-node; lucid-node recover --home {HOME}; systemctl start lucid-node")
    row = next(row for row in machine.command("sessions")["sessions"] if row["session"] == session)
    assert (row["state"], row.get("due")) == ("sealed", None)
    assert "replicas.owed" not in findings(machine)


def nothing_opens_without_the_tpm(_club, machine):
    machine.run("sync")
    machine.cut_power()
    machine.power_on(has_tpm=False)
    for unit in ("lucid-node", "lucid-access"):
        machine.until(f"journalctl -b -u {unit} | grep 'step CREDENTIALS'")
    assert machine.attempt(f"lucid-node record --input /etc/hostname --home {HOME}")[0]
    assert not machine.command("status", may_fail=True)["running"]


STEPS = (
    first_boot_with_the_release,
    release_seals_to_the_tpm,
    upgrade_repairs_the_node,
    device_visits,
    disks_are_set_up,
    doctor_finds_the_unbound_passphrase,
    replugged_disk_restores_a_recording,
    frozen_disk_is_reported,
    suspend,
    reboot_without_disks,
    disks_return,
    reset,
    clock_is_behind,
    nothing_opens_without_the_tpm,
)
