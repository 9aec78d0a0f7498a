"""A base image that is laid out like Ubuntu's for the Raspberry Pi, and packages for it. Building them requires root.

    .run/machine/ARCH/root                 Debian 13 with cloud-init and Lucid's dependencies, but without Lucid
    .run/machine/ARCH/base.img.xz          a FAT partition named system-boot, and that root
    .run/machine/ARCH/kernel, initrd       what the Pi's firmware would load

The machine has no package sources, so the set-up script finds everything but Lucid already installed.
"""

import hashlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from node.updates import build, debian

ROOT = Path(__file__).parents[3]
KEPT = ROOT / ".run" / "machine"
PYTHON = "3.13"
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
BOOT_AT, BOOT_MB, ROOT_MB = 1 << 20, 512, 6000

PACKAGES = f"""
systemd-sysv udev dbus libpam-systemd apparmor kmod zstd iproute2 procps e2fsprogs tzdata
cloud-init netplan.io openssh-server
python{PYTHON} tor nftables unattended-upgrades tpm2-tools systemd-cryptsetup
"""
DESKTOP_PACKAGES = """
xvfb openbox xterm tint2 jgmenu dbus-daemon fonts-dejavu-core ffmpeg libpangocairo-1.0-0 libpulse0 libxkbcommon0
"""
COMMAND_LINE = "root=/dev/vda2 rw mitigations=off nowatchdog ds=nocloud;i=rpi-imager-1\n"
"""It has the instance ID that Raspberry Pi Imager leaves behind."""

_SHELL = """\
#!/bin/bash
# Runs each line "TAG SCRIPT" from the port, and answers with "TAG CODE OUTPUT". Both texts are in base64.
exec 3<>/dev/virtio-ports/shell
while :; do
    read -r tag script <&3 || { sleep 1; continue; }
    {
        bash -ec "$(base64 -d <<<"$script")" </dev/null >"/run/shell.$tag" 2>&1 3>&-
        code=$?
        { flock 4; echo "$tag $code $(base64 -w0 "/run/shell.$tag")" >&3; } 4>/run/shell.lock
    } &
done
"""
_FILES = {
    "usr/local/sbin/port-shell": _SHELL,
    "etc/systemd/system/port-shell.service": """\
[Unit]
DefaultDependencies=no
StartLimitIntervalSec=0
[Service]
ExecStart=/bin/bash /usr/local/sbin/port-shell
Environment=HOME=/root
Restart=always
RestartSec=3
[Install]
WantedBy=sysinit.target
""",
    "etc/systemd/system/private-tor.service": """\
[Unit]
Description=Give tor the private network of the test
Before=tor@default.service
[Service]
Type=oneshot
RemainAfterExit=yes
ImportCredential=torrc
ExecStart=/usr/bin/install -m 644 %d/torrc /etc/tor/torrc
[Install]
RequiredBy=tor@default.service
""",
    "etc/tor/torrc": "DisableNetwork 1\n",
    "etc/cloud/cloud.cfg.d/99-card.cfg": """\
datasource_list: [NoCloud]
datasource: {NoCloud: {fs_label: system-boot}}
locale: false
apt: {preserve_sources_list: true}
""",
    "etc/fstab": "/dev/vda2 / ext4 defaults 0 0\nLABEL=system-boot /boot/firmware vfat defaults 0 0\n",
    "etc/machine-id": "uninitialized\n",
    "etc/resolv.conf": "",
    "etc/apt/sources.list": "",
    "etc/systemd/system.conf.d/slow.conf": "[Manager]\nDefaultTimeoutStartSec=600\nDefaultDeviceTimeoutSec=600\n",
}
_MASKED = ("apt-daily.timer", "apt-daily-upgrade.timer", "getty.target", "systemd-firstboot.service")


def run(*command, **options):
    subprocess.run(command, check=True, **options)


def base_image(architecture):
    """Return the directory with the image of an architecture. It is built again when this file has changed."""
    folder = KEPT / architecture
    recipe = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()
    if (folder / "recipe").exists() and (folder / "recipe").read_text() == recipe:
        return folder
    print(f"building Debian 13 for {architecture} in {folder}", flush=True)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    _install_debian(folder / "root", architecture)
    shutil.copyfile(next(folder.glob("root/boot/vmlinuz-*")), folder / "kernel")
    shutil.copyfile(next(folder.glob("root/boot/initrd.img-*")), folder / "initrd")
    _partition(folder / "root", folder / "base.img")
    run("xz", "-0", "-T0", folder / "base.img")
    (folder / "recipe").write_text(recipe)
    return folder


def _install_debian(root, architecture):
    required = [each.debian for each in debian.packages_with_need("required")]
    packages = [f"linux-image-{architecture}", *PACKAGES.split(), *required]
    packages += DESKTOP_PACKAGES.split() if architecture == "amd64" else []
    settings = '"$1/etc/initramfs-tools"'
    small_initrd = f"mkdir -p {settings}/conf.d && echo MODULES=list >{settings}/conf.d/small"
    modules = f"printf '%s\\n' virtio_pci virtio_blk ext4 crc32c_generic >>{settings}/modules"
    options = [f"--architectures={architecture}", f"--include={','.join(packages)}"]
    options += [f"--essential-hook={small_initrd}", f"--customize-hook={modules}"]
    options += ['--customize-hook=chroot "$1" update-initramfs -u']
    run("mmdebstrap", "--quiet", "--variant=minbase", *options, "trixie", root)
    for name, text in _FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).unlink(missing_ok=True)
        (root / name).write_text(text)
    (root / "boot/firmware").mkdir()
    run("systemctl", "--root", root, "-q", "enable", "port-shell", "private-tor", "systemd-networkd")
    run("systemctl", "--root", root, "-q", "mask", *_MASKED)


def _partition(root, image):
    root_at = BOOT_AT + (BOOT_MB << 20)
    with image.open("wb") as file:
        file.truncate(root_at + (ROOT_MB << 20))
    run("sfdisk", "-q", image, input=f"{BOOT_AT // 512},{BOOT_MB}M,c\n{root_at // 512},,83\n", text=True)
    fat = f"{image}@@{BOOT_AT}"
    place = ["--offset", str(BOOT_AT // 512), image, str(BOOT_MB << 10)]
    run("mkfs.fat", "-F", "32", "-n", "system-boot", *place, capture_output=True)  # mformat would use capitals
    for name, text in (("user-data", "#cloud-config\n"), ("meta-data", ""), ("cmdline.txt", COMMAND_LINE)):
        run("mcopy", "-i", fat, "-", f"::/{name}", input=text, text=True)
    run("mke2fs", "-q", "-t", "ext4", "-d", root, "-E", f"offset={root_at}", image, f"{ROOT_MB}M")


def package_of(checkout, architecture, into):
    """Build a checkout's package with this checkout's pinned wheels."""
    machine, cache = MACHINES[architecture], build.wheel_cache(ROOT)
    wheels = build.wheelhouse(checkout / "requirements.lock", PYTHON, machine, cache / f"cp313-{machine}")
    return debian.package(build.version_of(checkout), PYTHON, machine, [build.own_wheel(checkout, into), *wheels], into)


def with_bytecode(package, target):
    """Repack a package with its bytecode, which an emulated processor would take a quarter of an hour to compile."""
    root = base_image("amd64") / "root"
    with tempfile.TemporaryDirectory(dir=root / "tmp") as name:
        run("dpkg-deb", "--raw-extract", package, name)
        inside = Path("/tmp", Path(name).name)
        paths = ["-s", inside, "-p", "/", "-x", "/(tests|SelfTest)/", f"{inside}{debian.FOLDER}/lib"]
        compiling = [f"python{PYTHON}", "-I", "-m", "compileall", "-q", "-j", str(os.cpu_count()), *paths]
        run("chroot", root, "sh", "-c", 'chmod 1777 /dev/shm; "$@" || true', "sh", *compiling, capture_output=True)
        os.chmod(name, 0o755)
        run("dpkg-deb", "--root-owner-group", "-Zzstd", "-z1", "--build", name, target, stdout=subprocess.DEVNULL)
    return target
