"""What each finding means and what to do about it, for the web UI, notifications, `doctor` and the manual.

The texts are for an owner who is not technical, and `tools/catalogues.py` collects them for translation. Whatever
depends on the case, such as a path or a count, is in the finding's own message, which they call "the details".
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from node.alerts.findings import Finding


@dataclass(frozen=True, slots=True)
class Advice:
    """The explanation of one finding code."""

    sentence: str
    remedy: str
    page: str = "/"
    """The page of the web UI that helps to fix the problem. If none does, the home page, which shows the details."""
    at_risk: bool = False
    """Whether recordings, or the keys to them, may be lost while the problem lasts."""
    stops: bool = False
    """Whether the manual lists the finding as FAIL. `Finding.stops` decides in each case."""


PAGE_LINKS: Final[Mapping[str, str]] = {
    "/access": "Open Unattended access",
    "/backups": "Open Backups",
    "/backups/restore": "Finish the restore",
    "/earnings": "Open Earnings",
    "/governance": "Open Governance",
    "/keys": "Open Keys",
    "/log": "Open the log",
    "/network": "Open Network",
    "/payouts": "Open Payouts",
    "/payouts/signers": "Open the treasury's signers",
    "/remote": "Open Desktops",
    "/sessions": "Open the library",
    "/settings": "Open Settings",
    "/settings/advanced": "Open the advanced settings",
    "/settings/alerts": "Open Alerts",
    "/settings/archive": "Open Archive",
    "/settings/connection": "Test the connection",
    "/settings/network": "Open the network's settings",
    "/updates": "Open Updates",
}
"""The text of a link to each page that advice names."""

_FOLLOW_DETAILS: Final = "Follow the details, which name the cause."
_REINSTALL: Final = "Install Lucid again with `./lucid install`."
_INSTALL_PACKAGES: Final = "Install the packages that the details name."
_RUN_COMMAND: Final = "Run the command that the details give."
_REPAIR_FILE: Final = "Follow the details, which name the file and how to repair it."
_REMOVE_CAUSE: Final = "Remove the cause that the details name. Lucid tries again automatically."
_CHECK_BACKUP_DISK: Final = (
    "Reconnect the backup disk. It may be full, read-only or faulty: the details name the cause."
)
_CHECK_AND_WAIT: Final = "Check that you agree with it. You have nothing else to do yet."
_NEXT_STEP: Final = "Take the step that the details name."
_RECOVER: Final = "Run `lucid-node recover`."
_INSTALL_TOR: Final = "Run `lucid-node install-tor`."
_WAIT: Final = "Wait a minute."
_INSTALL_ACCESS: Final = "Run `sudo lucid-node access on`."
_START: Final = "Start or restart Lucid. The details name the cause."
_CHECK_CONNECTION: Final = "Check the internet connection. The details name the cause."
_FREE_SPACE: Final = "Free at least 1 GB, for example by deleting sessions that you no longer need."
_CHECK_CONNECTION_AND_CLOCK: Final = "Check the internet connection and the clock, and try again."
_CHECK_TRON_NODE: Final = "Check its address, ports and API key."

BY_SUBJECT: Final[Mapping[str, Mapping[str, Advice]]] = {
    "Software and display": {
        "python.old": Advice(
            "This computer's Python is too old for Lucid.", "Install Python 3.11 or later.", stops=True
        ),
        "package.missing": Advice("A library that Lucid needs is missing.", _REINSTALL, stops=True),
        "package.old": Advice("A library that Lucid needs is too old.", _REINSTALL),
        "setpriv.missing": Advice(
            "The program `setpriv`, which Lucid needs, is missing.", "Install the package `util-linux`.", stops=True
        ),
        "library.missing": Advice(
            "A library for the sharing indicator or for guests' keyboards is missing.", _INSTALL_PACKAGES
        ),
        "tesseract.missing": Advice(
            "Text on screen cannot be searched, because text recognition or one of its languages is not installed.",
            _INSTALL_PACKAGES,
        ),
        "encoder.missing": Advice("No video encoder works on this computer, so it cannot record.", _FOLLOW_DETAILS),
        "display.none": Advice(
            "Lucid cannot see a screen, so it cannot record one.",
            "Start Lucid from your desktop. A computer without a desktop can ignore this.",
        ),
        "display.closed": Advice(
            "Lucid cannot open the screen.", "Check the display's name, and start Lucid from that desktop."
        ),
        "display.unseen": Advice("The screen cannot be recorded.", _FOLLOW_DETAILS),
        "pipewire.missing": Advice(
            "This desktop can only be recorded through PipeWire, which is not installed.",
            "Install the package `pipewire`.",
        ),
        "pipewire.stopped": Advice(
            "This desktop can only be recorded through PipeWire, which is not running.",
            "Log in again, or run `systemctl --user restart pipewire wireplumber xdg-desktop-portal`.",
        ),
        "portal.bus": Advice(
            "Lucid cannot reach the desktop to ask for its screen.",
            "Start Lucid from that desktop, as the user who is logged in there.",
        ),
        "portal.missing": Advice(
            "The desktop's service for screen sharing is missing or does not start.",
            "Install the package `xdg-desktop-portal`, then log in again.",
        ),
        "portal.backend": Advice(
            "The desktop's service for screen sharing cannot capture the screen.",
            "Install `xdg-desktop-portal-gnome` or `xdg-desktop-portal-kde`, then log in again.",
        ),
        "portal.input": Advice(
            "This desktop allows no remote control, so guests can only watch.",
            "For guests who need to type, share a virtual desktop with `lucid-node share --fresh`.",
        ),
        "portal.consent": Advice(
            "The desktop will ask for your consent before Lucid can record it.",
            "Start a short recording at this desktop, and choose Share in its dialog.",
        ),
    },
    "Data directory and permissions": {
        "home.unmounted": Advice(
            "The disk with Lucid's data is not connected.", "Plug it in, or mount it.", stops=True
        ),
        "home.invalid": Advice(
            "Lucid's settings have errors, or its data directory is missing or from a newer version.",
            _FOLLOW_DETAILS,
            stops=True,
        ),
        "home.foreign": Advice(
            "Lucid's data belongs to another user of this computer.", "Start Lucid as that user.", stops=True
        ),
        "home.readonly": Advice(
            "Lucid cannot write to its disk, which may be failing.",
            "Back up now. Then check the disk and the data directory's permissions.",
            "/backups",
            at_risk=True,
            stops=True,
        ),
        "home.open": Advice("Other users of this computer can read Lucid's data directory.", _RUN_COMMAND),
        "file.foreign": Advice(
            "One of Lucid's files belongs to another user, usually after a command was run with sudo.",
            _RUN_COMMAND,
            stops=True,
        ),
        "file.damaged": Advice(
            "One of Lucid's files is damaged, and whatever needs it does not work.", _REPAIR_FILE, stops=True
        ),
        "file.unusable": Advice("Lucid is running without a file that is damaged or missing.", _REPAIR_FILE),
        "file.lost": Advice("One of Lucid's files was removed or replaced.", _REPAIR_FILE),
        "file.rebuildable": Advice(
            "A file that Lucid can rebuild is damaged.", "Wait until it is rebuilt, or remove it."
        ),
        "file.unreadable": Advice(
            "One of Lucid's files cannot be read, so the disk may be failing.",
            "Back up now. Then check the disk and the file's permissions.",
            "/backups",
            at_risk=True,
            stops=True,
        ),
        "file.open": Advice("Other users of this computer can access one of your private files.", _RUN_COMMAND),
    },
    "Background work": {
        "part.failed": Advice("A part of Lucid keeps failing and restarting.", _REMOVE_CAUSE),
        "work.failed": Advice("A task that Lucid runs in the background has failed.", _REMOVE_CAUSE),
        "work.backups": Advice("Lucid could not update or test a backup.", _CHECK_BACKUP_DISK, "/backups"),
        "upkeep.overdue": Advice(
            "A regular task, such as updating or testing a backup, has been waiting too long.",
            "Connect the disk that it waits for, or remove the cause that the details name.",
            "/backups",
        ),
    },
    "Keys": {
        "vault.missing": Advice(
            "Your keys are not on this computer, so it cannot record or play anything.",
            "Restore them from your key backup or a backup disk, or create keys if Lucid is new here. "
            "The details say how.",
            at_risk=True,
            stops=True,
        ),
        "vault.damaged": Advice(
            "The file with your keys is damaged.",
            "Restore the keys from your key backup or a backup disk. The details say how.",
            at_risk=True,
            stops=True,
        ),
        "vault.unreadable": Advice(
            "The file with your keys cannot be read.", "Check its owner and permissions.", at_risk=True, stops=True
        ),
        "vault.plaintext": Advice(
            "Your keys have no passphrase, so anyone who gets this disk can play your recordings.",
            "Set a passphrase.",
            "/keys",
        ),
        "vault.tpm": Advice(
            "This computer's security chip (TPM) no longer unlocks your keys, for example after a firmware update.",
            "Run `lucid-node keys seal-tpm` again with the passphrase.",
        ),
        "vault.unsaved": Advice(
            "The passphrase of your keys and backups exists only on this computer, and would be lost with it.",
            "Save it somewhere else. The details say how.",
            "/keys",
            at_risk=True,
        ),
        "vault.outdated": Advice(
            "Some of your recordings need a newer key than this computer has.",
            "Import your newest key backup with `lucid-node keys import FILE --update`.",
            at_risk=True,
        ),
        "drill.due": Advice(
            "Your keys have no recently tested backup. Without them, nobody can play your recordings.",
            "Save a key backup away from this computer, and test it.",
            "/keys",
        ),
    },
    "Records and backups": {
        "store.damaged": Advice(
            "The list of your sessions is damaged.",
            "Restart Lucid, or run `lucid-node recover`.",
            at_risk=True,
            stops=True,
        ),
        "store.missing": Advice("The list of your sessions is missing.", _RECOVER, at_risk=True, stops=True),
        "store.behind": Advice("The list of your sessions is out of date.", _RECOVER),
        "store.unknown": Advice(
            "Some recorded data belongs to no known session, and is being kept.",
            "Run `lucid-node recover` to learn more.",
        ),
        "store.loose": Advice(
            "The list of your sessions takes much more disk space than it needs.",
            "Restart Lucid to compact it. That needs enough free space for a copy of the list.",
        ),
        "redo.damaged": Advice(
            "The spare copy of the list of your sessions is damaged.",
            "Stop Lucid, and run `lucid-node scrub`.",
            at_risk=True,
        ),
        "log.damaged": Advice(
            "The newest entries of the administrative log were removed or changed.",
            "Run `lucid-node verify log`, and compare the log with its last export.",
            "/log",
        ),
        "retention.due": Advice(
            "Some sessions will be deleted automatically within a day.",
            "To keep one, place it on legal hold.",
            "/sessions",
        ),
        "retention.overdue": Advice(
            "Some sessions should have been deleted automatically by now.",
            "Restart Lucid, and keep it running for a day.",
            "/settings",
        ),
        "hold.late": Advice(
            "A session was deleted on another of your devices before your legal hold reached it.",
            "Follow the details, which say where a copy may be.",
            "/sessions",
            at_risk=True,
        ),
        "devices.split": Advice(
            "Your paired devices no longer share labels, notes and legal holds, or a removed one still has your key.",
            _RUN_COMMAND,
        ),
        "delivery.stalled": Advice(
            "Recordings are not reaching the archive.", _REMOVE_CAUSE, "/settings/archive", at_risk=True
        ),
        "delivery.retention": Advice(
            "Some sessions should have been deleted by now, but the archive does not have them yet.",
            "Get the deliveries going again, or remove the archive.",
            "/settings/archive",
        ),
        "source.stalled": Advice(
            "A workstation's recordings are not reaching this archive.",
            "Check that workstation and the shared folder or bucket. If it is no longer used, remove it.",
            "/settings/archive",
            at_risk=True,
        ),
        "sessions.damaged": Advice(
            "Some recordings are damaged or incomplete.",
            "Connect your backup disk, run `lucid-node scrub`, and follow its advice.",
            "/backups",
            at_risk=True,
        ),
        "sessions.unprotected": Advice(
            "Some recordings have no second copy, and would be lost with this computer.",
            "Connect your backup disk, or set one up.",
            "/backups",
            at_risk=True,
        ),
        "backup.late": Advice(
            "A backup is overdue or incomplete.",
            "Connect its disk, and leave Lucid running until the backup has finished.",
            "/backups",
            at_risk=True,
        ),
        "backup.disk_away": Advice(
            "One of your backup disks has had no backup for over a month.",
            "Connect it to bring it up to date, or retire it on the Backups page.",
            "/backups",
        ),
        "backup.failed": Advice("The last backup failed.", _CHECK_BACKUP_DISK, "/backups", at_risk=True),
        "backup.check_failed": Advice(
            "The last test found a fault in a backup.",
            "Back up there again, then repeat the test. If it fails again, follow the details. "
            "Replace the disk only if they name damage.",
            "/backups",
            at_risk=True,
        ),
        "backup.deleted_copies": Advice(
            "A backup may still hold sessions that you deleted.",
            "Connect its disk: the next backup removes them. If they stay, follow the details.",
            "/backups",
        ),
        "backup.trial": Advice(
            "This is a trial restore. It only reads the backups of the old computer.",
            "If the old computer is no longer in use, end the trial.",
            "/backups/restore",
        ),
        "backup.trial_undecided": Advice(
            "Lucid does not know whether this computer replaces the one that it was restored from.",
            "If the old computer is no longer in use, say so. "
            "Until then, sessions that you deleted can remain in backups.",
            "/backups/restore",
        ),
        "backup.diverged": Advice(
            "This computer and the one that it was restored from back up to the same place.",
            "Give this computer a disk of its own, or stop using the old one and say so. "
            "Until then, a restore leaves out your new recordings.",
            "/backups/restore",
            at_risk=True,
        ),
        "backup.replaced": Advice(
            "A restored copy of this computer has acted as its replacement on a backup disk.",
            "Stop using one of the two, or give the copy its own disk. "
            "Each backup from here puts your recordings back.",
            "/backups",
        ),
        "backup.more_sessions": Advice(
            "A backup disk has recordings that are missing from this computer.",
            "Add them to your library from that disk. If Lucid refuses, it says how to restore them separately.",
            "/backups",
            at_risk=True,
        ),
        "backup.same_disk": Advice(
            "The backup is on the same disk as your recordings, so one failure would destroy both.",
            "Back up to another disk or a bucket.",
            "/backups",
            at_risk=True,
        ),
        "backup.no_recordings": Advice(
            "The backup does not include the recordings.",
            "Include them in the backup's settings, and back up again.",
            "/backups",
            at_risk=True,
        ),
        "backup.unconfirmed": Advice(
            "The last backup is from an earlier version, and does not say which recordings it holds.",
            "Connect its disk, and back up again.",
            "/backups",
        ),
    },
    "Replicas": {
        "lease.overdue": Advice(
            "The lease of your replicas is not being renewed, so other members may remove them.",
            "Keep Lucid running and connected for a day, or back up your recordings.",
            "/backups",
            at_risk=True,
        ),
        "replicas.owed": Advice(
            "Some recordings have had too few copies with other members for days.",
            "Back them up to a disk, and ask the other members to come online or offer more space.",
            "/backups",
            at_risk=True,
        ),
        "lease.lapsed": Advice(
            "This node was away for longer than its lease, so other members may have removed copies of your "
            "recordings.",
            "Keep Lucid running: it copies again what is on this disk. The details name the sessions without a copy.",
            "/sessions",
            at_risk=True,
        ),
        "replicas.refused": Advice(
            "A member refuses to store copies of your recordings.",
            "The Network page shows why, and what to ask for.",
            "/network",
        ),
        "replicas.unrepaired": Advice(
            "Another member's recordings have too few copies, and the space for repairing them is used up.",
            "The details name the member that must give their owner a limit of its own, or offer more disk space.",
            "/network",
        ),
        "replicas.disk": Advice(
            "The disk on which you store other members' recordings is unplugged or not working.",
            "Plug it in again. Lucid resumes once it is mounted, which the service does if `/etc/fstab` lists it. "
            "If it is broken, the details say how to use another.",
            "/settings",
            at_risk=True,
        ),
        "replicas.uncredited": Advice(
            "You store more replicas than the network rewards.",
            "To accept no more, lower the disk space for other members.",
            "/settings",
        ),
        "traffic.limited": Advice(
            "Your monthly traffic limit is nearly used up, so Lucid accepts no replicas.",
            "Raise the limit and restart Lucid, or offer less disk space.",
            "/settings",
        ),
        "credit.none": Advice(
            "You have stored other members' recordings for a day without earning credit.", _FOLLOW_DETAILS, "/earnings"
        ),
        "credit.waiting": Advice(
            "You store other members' recordings, and credit for them has not started yet.",
            "Keep Lucid running.",
            "/earnings",
        ),
        "witness.denying": Advice(
            "One member keeps denying work of yours that the others confirm, which can lower your earnings.",
            "Ask that member to run `lucid-node doctor`. Tell the others if it continues.",
            "/network",
        ),
    },
    "Network": {
        "network.invalid": Advice(
            "The network file is damaged, or your settings conflict with it.", _FOLLOW_DETAILS, stops=True
        ),
        "network.crowded": Advice(
            "The network is close to a limit of its growth.",
            "Agree with the other members on a second network for further members or recordings.",
            "/network",
        ),
        "peers.none": Advice(
            "No other member of the network can be reached.",
            "The details say why. Check that this computer and the others are online. "
            "If they are, ask for a new invitation.",
            "/network",
        ),
        "directory.unlisted": Advice(
            "This computer is missing from the network's list of members, so it is offered no copies to store.",
            "Check the date and time. If this lasts more than a minute, restart Lucid.",
            "/network",
        ),
        "finality.waiting": Advice(
            "Too few voters are taking part, so the network confirms nothing new.",
            "Ask the absent voters to start or restore their computers. One that is connected may be catching up.",
            "/settings/network",
        ),
        "finality.single": Advice(
            "The network has only one voter, and depends on that computer.",
            "The voter should admit two more members, if their computers are always on.",
            "/settings/network",
        ),
        "finality.coming": Advice(
            "A member that nobody has admitted is about to become a voter.",
            "Admit it without a vote, unless its computer is always on and you trust its owner.",
            "/settings/network",
        ),
        "finality.founder": Advice(
            "Under its old rules, the network confirms nothing without its founder.",
            "Ask the founder to run `lucid-node network upgrade`.",
            "/settings/network",
        ),
        "finality.restored": Advice(
            "This computer was restored or repaired, and cannot vote yet.",
            "Wait for the other voters, or see `lucid-node network resume-voting --help`.",
            "/settings/network",
        ),
        "chain.behind": Advice(
            "This computer has not caught up with the network yet.",
            "Keep Lucid running, with free disk space.",
            "/network",
        ),
        "chain.stuck": Advice(
            "This computer has fallen behind the network, and cannot catch up.",
            "Follow the details. "
            "A checkpoint from another member can be loaded with `lucid-node checkpoint load FILE`.",
            "/network",
        ),
        "chain.stalled": Advice(
            "This computer has not seen the network confirm anything for hours.",
            "Check that it and the voters are online. The details name the cause.",
            "/network",
        ),
        "chain.damaged": Advice(
            "This computer's copy of the network's history is damaged.", "Start Lucid, which rebuilds it."
        ),
        "upgrade.missed": Advice(
            "This computer does not follow the network's latest upgrade.",
            "Install the newer network file from the Network page. "
            "If it is too late for that, ask the voters to upgrade again.",
            "/network",
        ),
        "identity.twice": Advice(
            "Lucid is running twice with your keys, for example on a copy of this computer.",
            "Stop one of them permanently, and restart the other.",
            stops=True,
        ),
    },
    "Tor": {
        "tor.missing": Advice(
            "Tor is not installed, so you cannot share a desktop or reach other computers.", _INSTALL_TOR, stops=True
        ),
        "tor.old": Advice("The installed Tor is too old.", _INSTALL_TOR, stops=True),
        "tor.unrecommended": Advice(
            "The installed Tor is no longer recommended, and may have security faults.",
            "Install your system's updates or run `lucid-node install-tor`, then restart Lucid.",
        ),
        "tor.frozen": Advice(
            "Tor does not respond.",
            "Restart it with `systemctl restart tor`, and check that this computer is not overloaded.",
            stops=True,
        ),
        "tor.bridges": Advice(
            "The bridges need a program that is not installed.",
            "Install the program that the details name, or choose other bridges.",
            "/settings",
            stops=True,
        ),
        "tor.control": Advice(
            "Lucid cannot control this computer's Tor.",
            "Start Tor, correct `tor.control`, or add your user to Tor's group (`debian-tor` on Debian).",
            "/settings/advanced",
            stops=True,
        ),
        "tor.socks": Advice(
            "Lucid cannot connect through this computer's Tor.",
            "Start Tor, correct `tor.socks`, or add your user to Tor's group.",
            "/settings/advanced",
            stops=True,
        ),
        "tor.open": Advice(
            "Every user of this computer can control its Tor.",
            "Set `CookieAuthentication 1` in Tor's torrc, and reload Tor.",
        ),
        "tor.down": Advice(
            "Tor is not running, so this computer cannot reach any other.", _REMOVE_CAUSE, "/settings/connection"
        ),
        "tor.connecting": Advice("Lucid is still connecting to Tor.", _WAIT),
        "tor.bootstrapping": Advice(
            "Tor has not reached the Tor network yet.",
            "Check the internet connection, and wait. If Tor is blocked where you are, add bridges.",
            "/settings",
        ),
        "tor.publishing": Advice(
            "Tor is still publishing this computer's address, so others cannot reach it yet.", _WAIT
        ),
        "tor.degraded": Advice("Tor is working only in part.", _CHECK_CONNECTION, "/settings/connection"),
        "leak.listening": Advice(
            "Lucid or a program that it started can be reached without Tor.",
            "Stop Lucid, and remove whatever opened the port that the details name.",
            stops=True,
        ),
        "leak.connection": Advice(
            "Lucid has a connection that bypasses Tor and reveals your IP address.",
            "Stop Lucid, and remove whatever opened the connection that the details name.",
            stops=True,
        ),
        "leak.unknown": Advice(
            "Lucid could not check that all its connections use Tor.",
            "Check again while Lucid is running, or list them with `sudo ss -tuwap`.",
        ),
        "firewall.absent": Advice(
            "The firewall that restricts Lucid to Tor is not active.",
            "Restart the service that the details name, and check its journal.",
        ),
    },
    "Daemon and service": {
        "daemon.absent": Advice(
            "Lucid is not running.", "Start it from the applications menu, or with the command that the details give."
        ),
        "node.absent": Advice("Lucid is not taking part in its network.", _START),
        "daemon.starting": Advice(
            "Lucid is still starting.", "Wait, and do not restart it. Catching up with an old network can take an hour."
        ),
        "daemon.busy": Advice(
            "Lucid is too busy to respond.", "Wait a few minutes, and close programs that keep this computer busy."
        ),
        "daemon.frozen": Advice(
            "Lucid does not respond.",
            "Wait a few minutes. If it still does not, end the process that the details name, and start Lucid again.",
            stops=True,
        ),
        "daemon.outdated": Advice("The running Lucid is not the version that is installed.", "Restart Lucid."),
        "daemon.settings": Advice("Changed settings are waiting for a restart.", "Restart Lucid."),
        "daemon.refuses": Advice("Lucid is running, but cannot report its state.", _FOLLOW_DETAILS, stops=True),
        "service.failed": Advice(
            "Lucid's service has failed.",
            "Find the cause with `journalctl -u lucid-node -e`, then run `systemctl restart lucid-node`.",
            stops=True,
        ),
        "service.outdated": Advice(
            "The service must be installed again, or some backups and other features will fail.", _RUN_COMMAND
        ),
        "service.tpm": Advice(
            "Whoever takes this computer's disk may be able to unlock your keys without its security chip (TPM).",
            _RUN_COMMAND,
        ),
        "service.disk_pinned": Advice(
            "The service cannot follow backup disks that take turns at a folder in a home directory.",
            "Mount them below `/mnt` or `/media`, and add them there.",
            "/backups",
        ),
        "service.unknown": Advice(
            "Lucid could not find out whether its service is running.",
            "Check that `systemctl status lucid-node` works.",
        ),
    },
    "Unattended access": {
        "access.unavailable": Advice(
            "Unattended access is refused, because the list of devices is damaged or the disk is full.",
            _FOLLOW_DETAILS,
            "/access",
        ),
        "access.suspended": Advice(
            "Since the restore, your devices are not allowed to connect.",
            "Repeat any later change of a password or of rights. Then confirm each device that you still trust, and "
            "revoke the others.",
            "/access",
        ),
        "access.clock": Advice(
            "This computer's clock is behind, so devices with an expiry date are refused.", "Set the clock."
        ),
        "access.unused": Advice("Unattended access is on, but no device may use it.", "Add a device.", "/access"),
        "access.not_at_boot": Advice("Unattended access will not start after a reboot.", _INSTALL_ACCESS),
        "access.stopped": Advice(
            "Unattended access is on, but not running.",
            "Find the cause with `journalctl -u lucid-access -e`. Without the service, run `lucid-node access serve`.",
            "/access",
        ),
        "access.unpublished": Advice("Tor has not published the address for unattended access yet.", _WAIT),
        "access.degraded": Advice("Unattended access is working only in part.", _FOLLOW_DETAILS, "/access"),
        "access.unreachable": Advice(
            "Your devices cannot reach this computer through Tor.", _CHECK_CONNECTION_AND_CLOCK, "/settings/connection"
        ),
        "access.desktop": Advice(
            "The virtual desktop of one of your devices does not start.", _FOLLOW_DETAILS, "/access"
        ),
        "access.no_login": Advice(
            "A device needs your desktop, but nobody is logged in.",
            "Turn on automatic login, or add the device again with `--desktop either`.",
            "/access",
        ),
        "access.no_consent": Advice(
            "The desktop would wait for your consent to an unattended visit.",
            "Share this desktop once, and let it remember your choice.",
            "/remote",
        ),
        "access.suspends": Advice(
            "This computer goes to sleep when it is idle, and then cannot be reached.",
            "Turn off automatic suspend, or run `sudo systemctl mask sleep.target suspend.target`.",
        ),
        "access.display_exposed": Advice(
            "Programs on a guest's virtual desktop can reach your own screen, because an earlier version started it.",
            "Restart that desktop with `lucid-node access restart NAME`.",
        ),
        "access.outdated": Advice("The service for unattended access is from an older version.", _INSTALL_ACCESS),
        "access.unreported": Advice(
            "Nobody is notified of unattended visits.", "Have alerts sent to a web address.", "/settings/alerts"
        ),
    },
    "Payouts": {
        "payouts.due": Advice(
            "A payout period has ended, and some amounts are still unpaid.",
            "Make the payments that are due.",
            "/payouts",
        ),
        "payouts.unsigned": Advice("Payouts are waiting for signatures.", "Review them, and sign them.", "/payouts"),
        "payouts.unattested": Advice(
            "Payouts are waiting for the identity check of their recipients.",
            "Attest the recipients who have passed it.",
            "/payouts",
        ),
        "payouts.unsent": Advice("Payouts are signed, but not sent.", "Send them before they expire.", "/payouts"),
        "payouts.stopped": Advice("Payouts could not be sent.", _FOLLOW_DETAILS, "/payouts"),
        "payouts.held": Advice(
            "Some payments wait for an identity check or a lower fee.", "Prepare them again later.", "/payouts"
        ),
        "routers.paused": Advice("Payouts are paused.", "The holder of the pause key can resume them.", "/payouts"),
        "routers.pending": Advice("The signers have proposed new keys or caps for payouts.", _CHECK_AND_WAIT),
        "routers.apply": Advice("The new keys or caps for payouts can be applied.", _RUN_COMMAND),
        "signers.change": Advice("The treasury's signers are not the elected ones.", _RUN_COMMAND),
        "signers.pending": Advice(
            "The elected signers do not control the treasury yet.", "Ask the current signers to change that."
        ),
        "signers.replaced": Advice(
            "A signer of the treasury was replaced without a vote.",
            "Ask the signers why, and elect the new one.",
            "/payouts/signers",
        ),
        "signers.no_tron": Advice(
            "You have a role in the treasury, but no TRON nodes.", "Enter two in the settings.", "/settings/advanced"
        ),
        "signatures.missing": Advice("A file that needs several signatures is not carried out yet.", _NEXT_STEP),
        "leaving.key_in_use": Advice("Money or a role depends on the key of this leaving node.", _RUN_COMMAND),
        "proposal.vote": Advice("A proposal waits for your vote.", "Vote before the deadline.", "/governance"),
        "proposal.pending": Advice("A proposal is under way.", _CHECK_AND_WAIT, "/governance"),
        "proposal.execute": Advice("A proposal has passed.", "Execute it before it expires.", "/governance"),
        "admission.endorse": Advice(
            "Other voters ask for your decision about a member.", "Endorse it if you agree.", "/settings/network"
        ),
        "pool.pending": Advice("Your pool is not registered yet.", "Ask its other signers to join it."),
        "revision.install": Advice(
            "The members have a newer network file.", "Review it, and install it.", "/settings/network"
        ),
    },
    "TRON nodes": {
        "tron.invalid": Advice(
            "The list of TRON nodes has an invalid entry.",
            "Correct the entry that the details name.",
            "/settings/advanced",
            stops=True,
        ),
        "tron.alone": Advice(
            "Payouts rely on a single TRON node.", "Add one from another operator.", "/settings/advanced"
        ),
        "tron.key": Advice("The key file of a TRON node is unusable, or other users can read it.", _REPAIR_FILE),
        "tron.unchecked": Advice("The TRON nodes could not be checked.", _START),
        "tron.reach": Advice(
            "A TRON node does not answer the requests that payouts need.", _CHECK_TRON_NODE, "/settings/advanced"
        ),
        "tron.network": Advice(
            "A TRON node belongs to another TRON network.", "Replace it with another node.", "/settings/advanced"
        ),
        "tron.sync": Advice("A TRON node is more than 10 minutes behind.", "Wait until it has caught up."),
        "tron.sending": Advice("A TRON node does not report accounts or accept transactions.", _FOLLOW_DETAILS),
        "tron.calls": Advice(
            "A TRON node does not simulate contract calls.", "Set `vm.supportConstant = true` on that node."
        ),
        "tron.receipts": Advice("A TRON node does not report the outcome of transactions.", _FOLLOW_DETAILS),
        "tron.history": Advice(
            "A TRON node is missing blocks of the last 60 days.", "Keep it running, or use a full node."
        ),
        "tron.events": Advice(
            "A TRON node cannot search all events of the last 60 days.",
            "Enable its JSON-RPC API. It indexes only the blocks that arrive from then on.",
        ),
    },
    "Updates": {
        "update.waits": Advice("An update is available, but cannot be installed yet.", _FOLLOW_DETAILS, "/updates"),
        "update.failed": Advice(
            "The last update failed, so Lucid returned to the previous version.",
            "Send the reason in the details to the publishers.",
            "/updates",
        ),
        "update.unseen": Advice("Lucid cannot check for updates.", _CHECK_CONNECTION, "/updates"),
    },
    "Disk and clock": {
        "disk.full": Advice("The disk is full, so nothing can be recorded.", _FREE_SPACE, "/sessions", stops=True),
        "disk.low": Advice("The disk is nearly full.", _FREE_SPACE, "/sessions"),
        "disk.failing": Advice(
            "This computer's disk reports errors, or keeps damaging data.",
            "Back up to another disk now, then repair or replace this one.",
            "/backups",
            at_risk=True,
        ),
        "quota.full": Advice(
            "Your recordings have used all or most of the disk space that you allowed them.",
            "Allow more space, or delete sessions that you no longer need.",
            "/settings",
        ),
        "quota.promised": Advice(
            "You offer other members more space than your disk has free.",
            "Offer less, or free some space.",
            "/settings",
        ),
        "hold.room": Advice(
            "Sessions on legal hold use most of the disk space.",
            "Release the holds that you no longer need, or add disk space.",
            "/sessions",
        ),
        "clock.behind": Advice("This computer's clock is behind.", "Set the clock before you record.", stops=True),
        "clock.off": Advice(
            "This computer's clock disagrees with those of other members, so it does not vote.",
            "Set the clock. If it is right, tell the members that the details name.",
        ),
        "clock.unsynchronised": Advice(
            "This computer's clock is not set automatically, so recordings may get a wrong time.",
            "Turn on automatic date and time in the system's settings, or run `timedatectl set-ntp true`.",
        ),
    },
    "Findings of `--online`": {
        "online.recording": Advice(
            "The test recording failed.", "Check the problems on the home page, or run `lucid-node doctor`.", stops=True
        ),
        "online.no_video": Advice(
            "No virtual display can start here, so a file was recorded instead of a picture.",
            "That is normal for a service. To test video, install `xvfb` and run the check in a terminal.",
        ),
        "online.no_tor": Advice("Tor cannot be used as it is installed or set up.", _FOLLOW_DETAILS, stops=True),
        "online.tor": Advice(
            "Tor did not connect.",
            "Check the internet connection and the clock. If Tor is blocked here, add bridges in the settings.",
            "/settings",
            stops=True,
        ),
        "online.publish": Advice("The address was not published.", _CHECK_CONNECTION_AND_CLOCK, stops=True),
        "online.dial": Advice("The address could not be reached.", "Check the clock, and try again.", stops=True),
        "online.interrupted": Advice(
            "The connection was lost.", "Try again, if possible with a network cable.", stops=True
        ),
        "online.latency": Advice("Typing will lag.", "Pause other transfers, or try other bridges."),
        "online.throughput": Advice(
            "Scrolling and video will stutter.", "Pause other transfers, or share a smaller screen."
        ),
        "online.timestamps": Advice(
            "No valid timestamp arrived.",
            "Try again, or choose another authority in the settings.",
            "/settings",
            stops=True,
        ),
        "online.bucket": Advice(
            "The bucket could not be listed.",
            "Check its address and keys, and that its provider accepts Tor.",
            "/backups",
            stops=True,
        ),
        "online.webhook": Advice(
            "The server for alerts did not respond.",
            "Check its address, and that it accepts Tor.",
            "/settings/alerts",
            stops=True,
        ),
        "online.webhook_refused": Advice(
            "The server may block Tor.", "Send a test alert to find out.", "/settings/alerts"
        ),
        "online.updates": Advice(
            "The list of releases could not be read.", "Try again later, then tell the publishers.", stops=True
        ),
        "online.tron": Advice(
            "The TRON node could not be queried.", _CHECK_TRON_NODE, "/settings/advanced", stops=True
        ),
    },
}
"""The advice for each code, under the headings of the manual."""
ADVICE: Final[Mapping[str, Advice]] = {code: advice for group in BY_SUBJECT.values() for code, advice in group.items()}
UNKNOWN: Final = Advice("A check has found a problem.", _FOLLOW_DETAILS)
_SPECIAL_CASES: Final = {"backup.disk_away": "backup.late", "work.backups": "work.failed"}
"""The codes that exist only to get advice of their own, and the code under which scripts know each."""


def advice_for(code: str) -> Advice:
    """Return the advice for a code. A daemon or a stored alert of another release may have one that is unknown here."""
    return ADVICE.get(code, UNKNOWN)


def released_code(code: str) -> str:
    """Return the code for output that scripts read, where a problem must keep the code that it was released with."""
    return _SPECIAL_CASES.get(code, code)


def worst_first(findings: Iterable[Finding]) -> list[Finding]:
    """Sort findings: those that put data at risk, then those that stop the node, then the others."""
    return sorted(findings, key=lambda finding: (not advice_for(finding.code).at_risk, not finding.stops))
