"""`./lucid image boot`: check in qemu that a seed alone turns a machine into a node. Requires root.

The virtual machine boots a Debian kernel and sees this machine's /usr, /etc and dpkg database through a temporary
overlay. The seed is on a second disk, like the boot partition of an SD card, and cloud-init does the rest. Lucid is
already unpacked, because installing it on an emulated CPU would take an hour. There is no network, which the node
reports at the end.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from node.cli import main
from node.tor.onion import onion_of
from node.updates import debian

ROOT: Final = Path(__file__).parents[2]
KEPT: Final = ROOT / ".run" / "image"
PATIENCE_S: Final = 1800
PROGRAM: Final = KEPT / "program"
SHARED: Final = ("/usr", "/etc", "/var/lib/dpkg", f"{PROGRAM}/usr/lib/lucid-node")
MODULES: Final = {"crypto", "drivers", "drivers/block", "drivers/char", "drivers/virtio", "fs", "lib"} | {
    *("net", "net/9p", "net/netfilter", "net/ipv4", "net/ipv6")
}
ASKED: Final = """\
cloud-init status --long
cloud-init schema --system
hostname; date +%Z
systemctl is-active tor lucid-node lucid-firewall
lucid-node status --home /var/lib/lucid-node/home
lucid-node doctor --home /var/lib/lucid-node/home
nft list table inet lucid_node
"""
OWNER: Final = """\
until mv /run/lucid-seed/lucid-recovery-* /srv/kit 2>/dev/null; do sleep 5; done
cp /srv/kit/lucid-receipt-* /run/lucid-seed/
"""
"""The owner's part: take the recovery kit and confirm its receipt."""
_INIT: Final = """\
#!/bin/busybox sh
/bin/busybox --install -s /bin
mkdir -p /proc /sys /dev /low /up /new
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
for module in virtio_pci virtio_blk 9pnet_virtio 9p overlay crc32c_generic ext4; do modprobe $module; done
mount -t tmpfs -o size=3G,mode=755 root /new
cd /new; mkdir -p proc sys dev run tmp root home mnt opt srv boot var/lib var/log var/cache/apt/archives/partial var/tmp
mkdir -p var/lib/systemd; mount -t ext4 /dev/vdb var/lib/systemd  # where the key of systemd's credentials has to outlast a restart
chmod 1777 tmp var/tmp; ln -s usr/bin usr/sbin usr/lib usr/lib64 .; ln -s /run var/run
mkdir -p /new/usr /new/etc /new/var/lib/dpkg
for name in usr etc var/lib/dpkg; do
    tag=$(basename $name); mkdir -p /low/$tag /new/.up/$tag /new/.work/$tag
    mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000,cache=loose,ro $tag /low/$tag
    mount -t overlay -o lowerdir=/low/$tag,upperdir=/new/.up/$tag,workdir=/new/.work/$tag overlay /new/$name
done
mkdir -p /new/usr/lib/lucid-node
mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000,cache=loose,ro lucid-node /new/usr/lib/lucid-node
ln -sf ../lib/lucid-node/bin/lucid-node /new/usr/bin/lucid-node
cp -r /lib/modules /new/usr/lib/; cp /kmod /new/usr/sbin/modprobe
cd /new/etc; rm -rf systemd/system fstab machine-id apt/sources.list.d; mkdir -p systemd/system/cloud-init.target.wants; tr -d - </proc/sys/kernel/random/uuid >machine-id
for unit in cloud-init-local cloud-init cloud-config cloud-final; do
    ln -s /lib/systemd/system/$unit.service systemd/system/cloud-init.target.wants/
done
echo 'locale: false' >cloud/cloud.cfg.d/99-trial.cfg  # this machine may have none
mkdir -p /new/var/lib/lucid-setup; touch /new/var/lib/lucid-setup/installed
cp /asked /new/asked; cp /owner /new/owner; mkdir -p systemd/system/multi-user.target.wants; cp /asked.service systemd/system/; ln -s ../asked.service systemd/system/multi-user.target.wants/
chroot /new install -d -o debian-tor -g debian-tor -m 2700 /var/lib/tor /var/log/tor
umount /proc /sys
exec switch_root /new /lib/systemd/systemd
"""  # noqa: E501
_UNIT: Final = """\
[Unit]
Description=What the machine is asked
[Service]
ExecStart=/bin/sh -c 'sh /owner; until systemctl -q is-active lucid-node; do sleep 10; done; cut -d" " -f1 /proc/uptime; sh -v /asked; sleep 5; poweroff -ff'
StandardOutput=journal+console
StandardError=journal+console
"""  # noqa: E501


def prepare_kernel() -> None:
    """Download Debian's kernel and build the initrd. Both are kept for the next run."""
    ours = {"init": _INIT, "asked": ASKED, "owner": OWNER, "asked.service": _UNIT}
    if (KEPT / "initrd").exists() and all((KEPT / "root" / name).read_text() == text for name, text in ours.items()):
        return
    shutil.rmtree(KEPT, ignore_errors=True)
    (KEPT / "root" / "bin").mkdir(parents=True)
    asked = subprocess.run(["apt-cache", "depends", "linux-image-amd64"], capture_output=True, text=True, check=True)
    image = next(line.split()[-1] for line in asked.stdout.splitlines() if "Depends: linux-image" in line)
    subprocess.run(
        ["apt-get", "-q", "download", image, "busybox-static", "kmod"], cwd=KEPT, check=True, capture_output=True
    )
    for package in KEPT.glob("*.deb"):
        subprocess.run(["dpkg", "-x", package, KEPT / "root"], check=True)
    root = KEPT / "root"
    next(root.glob("boot/vmlinuz-*")).rename(KEPT / "vmlinuz")
    for name in ("usr", "boot"):
        shutil.rmtree(root / name)
    version = next((root / "lib/modules").iterdir()).name
    modules = root / "lib/modules" / version / "kernel"
    for folder in [*modules.glob("*"), *modules.glob("drivers/*"), *modules.glob("net/*")]:
        if str(folder.relative_to(modules)) not in MODULES:
            shutil.rmtree(folder)
    subprocess.run(["depmod", "-b", root, version], executable=root / "bin/kmod", check=True)
    (root / "bin/kmod").rename(root / "kmod")
    for name, text in ours.items():
        (root / name).write_text(text)
    (root / "init").chmod(0o755)
    packed = f"cd '{root}' && find . | '{root}/bin/busybox' cpio -o -H newc 2>/dev/null | gzip -1 >'{KEPT}/new'"
    subprocess.run(["sh", "-c", packed], check=True)
    (KEPT / "new").rename(KEPT / "initrd")


def create_seed_disk(folder: Path, package: Path) -> Path:
    """Create a disk image with the seed, like the boot partition of an SD card."""
    home, network, seed = ["--home", str(folder / "home")], str(folder / "trial.network"), str(folder / "seed")
    onion = f"/onion3/{onion_of(bytes(32))}:4001"
    subprocess.run(["mformat", "-C", "-i", seed, "-v", "CIDATA", "-T", str(512 << 11), "-F", "::"], check=True)
    made = ["image", "seed", seed, "--network", network, "--package", str(package)]
    for words in (
        ["init", "--insecure-plaintext-keys"],
        ["network", "create", "trial", "--mode", "devnet", "--bootstrap", onion, "--out", network],
        [*made, "--quota-gb", "1", "--time-zone", "Europe/Berlin", "--name", "lucid-pi"],
    ):
        assert main([*words, *home]) == 0
    return Path(seed)


def unpack_package(package: Path) -> None:
    """Unpack Lucid as its package would install it."""
    shutil.rmtree(PROGRAM, ignore_errors=True)
    subprocess.run(["dpkg", "-x", package, PROGRAM], check=True)
    compiling = ["-m", "compileall", "-q", "-j0", "--invalidation-mode", "unchecked-hash", PROGRAM]
    subprocess.run([sys.executable, *compiling], check=False, capture_output=True)


def run(package: Path, *, kvm: bool) -> int:
    """Boot the machine and print its console. Return 1 if no node came up."""
    prepare_kernel()
    unpack_package(package)
    with tempfile.TemporaryDirectory(prefix="boot-") as name:
        console, seed, state = Path(name) / "console", create_seed_disk(Path(name), package), Path(name) / "state"
        subprocess.run(["mke2fs", "-q", "-t", "ext4", state, "64M"], check=True)
        words = f"-accel {'kvm' if kvm else 'tcg'} -cpu max -m 4G -smp 2 -nodefaults -nographic -no-reboot -nic none"
        command = ["qemu-system-x86_64", *words.split(), "-device", "virtio-rng-pci", "-serial", f"file:{console}"]
        command += ["-kernel", str(KEPT / "vmlinuz"), "-initrd", str(KEPT / "initrd")]
        command += [
            "-append",
            "console=ttyS0 apparmor=0 ds=nocloud systemd.journald.forward_to_console=1",
            "-drive",
            f"file={seed},format=raw,if=virtio",
        ]
        command += ["-drive", f"file={state},format=raw,if=virtio"]
        for path in SHARED:
            share = f"local,path={path},mount_tag={Path(path).name},security_model=none,readonly=on,multidevs=remap"
            command += ["-virtfs", share]
        began = time.monotonic()
        with subprocess.Popen(command, stdin=subprocess.DEVNULL) as machine:
            try:
                machine.wait(PATIENCE_S)
            except subprocess.TimeoutExpired:
                machine.kill()
        output = console.read_text(errors="replace")
    (KEPT / "console").write_text(output)
    print(output[-20_000:])
    print(f"the full console log is in {KEPT / 'console'}")
    print(f"{time.monotonic() - began:.0f} s from power-on to power-off")
    return 0 if "This Lucid node runs." in output else 1


if __name__ == "__main__":
    arguments = argparse.ArgumentParser(prog="lucid image boot", description=__doc__)
    arguments.add_argument(
        "--package", type=Path, help="Lucid's Debian package for this architecture (default: built from this checkout)"
    )
    arguments.add_argument(
        "--kvm", action="store_true", help="use hardware virtualisation, if /dev/kvm can run Debian's kernel"
    )
    found = arguments.parse_args()
    if os.geteuid() != 0:
        sys.exit("only root can share all of /etc with the virtual machine: run this command with sudo")
    sys.exit(run(found.package or debian.built(ROOT, "3.11", "x86_64", KEPT.parent), kvm=found.kvm))
