"""The generator of docs/reference/doctor.md.

A finding's message is built at run time from the node's state, so the general explanations are kept here.
test_reference.py checks their codes and severities against the source of the checks.
"""

from typing import Final

from tools.reference._markdown import page, table

FAIL: Final = "FAIL"
WARN: Final = "warn"
INTRODUCTION: Final = """
`lucid-node doctor` checks the machine and the data directory, and prints a fix for each problem. It queries the daemon,
tor's control port and the kernel. Two checks go through Tor, unless you pass `--offline`: that of your
[TRON nodes](tron-nodes.md#check-your-nodes), and that of the address for [unattended access](access.md). It does
not show that the Tor network can be reached: [the online check](#the-online-check) does.

A finding marked FAIL stops the node or one of its features, and the command exits with 1. With only warnings it exits
with 0.

With `--json`, each entry of `findings` has a `code` that stays the same in later releases, `stops` (true for FAIL), and
the message in `mend`.
"""
ONLINE: Final = """
`lucid-node doctor --online`, or **Settings > Connection test** in the web UI, lists whom it will contact and asks
first. In a script, agree with `--yes`. It works before `init`, and with or without a running node. It starts a tor of
its own, with your bridges and proxy, or uses the system's. With `tor.mode = "external"` it cannot publish an address,
so only the recording and the outside services can pass. A data directory that you name must exist, because the check
would otherwise run without your bridges. The service cannot test video, and with only Unix sockets it cannot run the
check at all; use the command instead.

| Step | What it does | Timeout |
| --- | --- | --- |
| `recording` | Records a second of a test picture on a virtual display, with temporary keys, and verifies it. | 60 s |
| `tor` | Connects to the Tor network. | 120 s; 300 s with bridges |
| `publish` | Publishes a temporary onion address. | 120 s |
| `dial` | Connects to it on three circuits. | 120 s |
| `round_trip` | Takes the median of five echoes on the fastest circuit. | 60 s |
| `throughput` | Downloads 2 MB on that circuit, for at most 15 s. | 60 s |
| `timestamps` | Has each authority stamp random bytes, if `record.timestamps` is `"on"`. | 60 s |
| `bucket` | Lists each bucket for backups or chunks. It does not show that writing is allowed. | 60 s |
| `webhook` | Sends `HEAD /` to the server. The webhook's own path is not requested. | 60 s |
| `updates` | Downloads and verifies the list of releases. | 60 s |
| `tron` | Checks each node against [the requirements](tron-nodes.md#check-your-nodes). | 100 s |

The outside services are tried together. Sharing counts as good up to a round trip of 816 ms and from 1 Mbit/s, because
a key took about half a second under [those conditions](../performance.md#several-circuits). Your own line carries both
ends of the test, and a guest's line is not measured.

The command writes the report to `lucid-check-DATE-TIME.json`, or to the file in `--out`. With `--json` it prints `ok`,
`findings`, `report` and `report_file`. Send only the report, because the findings name servers and paths. It has these
fields and no others:
"""
REPORT_FIELDS: Final = (
    ("`format`", "1"),
    ("`lucid_version`, `python_version`, `tor_version`", "version numbers, without any suffix"),
    ("`machine`", "`x86_64`, `aarch64`, `armv7l` or null"),
    ("`managed_tor`, `bridges`, `proxy`, `private_network`", "whether each is used"),
    ("`tor_progress`", "how far tor got in connecting, in percent"),
    ("`round_trip_ms`, `kbit_per_s`", "the measurements, or null"),
    ("`sharing`", "`good`, `slow` or `fails`"),
    ("`steps.step`, `steps.ms`", "each step and its duration, which is null if it was not tried"),
    ("`steps.codes`", "the codes of its findings"),
    ("`steps.timed_out`, `steps.socks_reply`", "whether it timed out, and tor's number for a connection that failed"),
)
CODES: Final = {
    # By subject: the code, its severity, its meaning and the fix.
    "Software and display": (
        ("python.old", FAIL, "Python is older than 3.11.", "Install Python 3.11 or later."),
        ("package.missing", FAIL, "A required Python library is not installed.", "Run `./lucid install` again."),
        ("package.old", WARN, "A Python library is older than the required version.", "Run `./lucid install` again."),
        ("setpriv.missing", FAIL, "The program `setpriv` is not installed.", "Install the package `util-linux`."),
        (
            "library.missing",
            WARN,
            "A library for the indicator or for guests' keyboards is not installed.",
            "Install the package that the message names.",
        ),
        (
            "tesseract.missing",
            WARN,
            "The search index is on, but `tesseract` or one of the languages in `search.languages` is not installed.",
            "Install the packages that the message names, such as `tesseract-ocr` and `tesseract-ocr-eng`.",
        ),
        (
            "encoder.missing",
            WARN,
            "No H.264 encoder works, so screens cannot be recorded.",
            "Follow the message, which names the cause.",
        ),
        (
            "display.none",
            WARN,
            "No display is set.",
            "Use `--display :N`, or record a file with `--input`. A node without a desktop can ignore this.",
        ),
        (
            "display.closed",
            WARN,
            "The display cannot be opened.",
            "Check its name, and run the command from within that desktop session.",
        ),
        (
            "display.unseen",
            WARN,
            "The display exists, but cannot be captured.",
            "Follow the message, which names the cause.",
        ),
        (
            "pipewire.missing",
            WARN,
            "The desktop sends its pictures through PipeWire, whose library is not installed.",
            "Install the package `pipewire`.",
        ),
        (
            "pipewire.stopped",
            WARN,
            "The desktop sends its pictures through PipeWire, which is not running.",
            "Run `systemctl --user restart pipewire wireplumber xdg-desktop-portal`.",
        ),
        (
            "portal.bus",
            WARN,
            "The desktop needs the desktop portal, but its session bus cannot be reached.",
            "Run the command in a terminal of the desktop, as the user who is logged in there.",
        ),
        (
            "portal.missing",
            WARN,
            "The desktop portal is not installed or does not start.",
            "Install the package `xdg-desktop-portal`, then log in again.",
        ),
        (
            "portal.backend",
            WARN,
            "The desktop portal has no back end that captures the screen.",
            "Install `xdg-desktop-portal-gnome` or `xdg-desktop-portal-kde`, then log in again.",
        ),
        (
            "portal.input",
            WARN,
            "The desktop portal offers no remote control, so guests can only watch.",
            "Use `lucid-node share --fresh` for guests who need to type.",
        ),
        (
            "portal.consent",
            WARN,
            "No consent to screen capture is remembered, so the desktop will show its dialog.",
            "Run `lucid-node record --duration 1s` at the desktop, and choose Share.",
        ),
    ),
    "Data directory and permissions": (
        (
            "home.unmounted",
            FAIL,
            (
                "The data directory's disk is not mounted. This is only a warning if a data directory exists under the "
                "empty mount point."
            ),
            "Mount the disk, or plug it in.",
        ),
        (
            "home.invalid",
            FAIL,
            "The data directory is missing or from a newer version, or `config.toml` has errors.",
            "Follow the message: create the directory, update Lucid, or correct the listed lines.",
        ),
        ("home.foreign", FAIL, "The data directory belongs to another user.", "Run the command as that user."),
        (
            "home.readonly",
            FAIL,
            "The data directory is not writable.",
            "Check `dmesg` for disk errors, remount the disk read-write, or run `chmod u+w`.",
        ),
        ("home.open", WARN, "Other users can read the data directory.", "Run `chmod 700` on it."),
        (
            "file.foreign",
            FAIL,
            "A file has a different owner than the data directory, typically after a command was run with sudo.",
            "Run the `chown` command in the message.",
        ),
        (
            "file.damaged",
            FAIL,
            "A state file is damaged or unreadable. Whatever needs it is refused.",
            "Follow the message, which names the file and its remedy.",
        ),
        ("file.unusable", WARN, "The node runs without a damaged, unreadable or missing file.", "Follow the message."),
        ("file.lost", WARN, "Other files show that a file was removed or replaced.", "Follow the message."),
        ("file.rebuildable", WARN, "A file that Lucid rebuilds is damaged or unreadable.", "Wait, or remove the file."),
        (
            "part.failed",
            WARN,
            "A task of the daemon or the access service has been failing and restarting for five minutes or more.",
            "Remove the cause that the message names. The finding ends when the task keeps running.",
        ),
        (
            "work.failed",
            WARN,
            "A write, a removal, a delivery or a repeated job failed in the background.",
            "Remove the cause. The finding ends when the work next succeeds.",
        ),
        (
            "upkeep.overdue",
            WARN,
            "A background job has failed for a day, or has waited too long for a disk or a server.",
            "Connect the disk that the message names, or remove the cause.",
        ),
        (
            "replicas.disk",
            WARN,
            "The disk with other members' replicas is missing, read-only or failing.",
            "Follow the message. The node resumes by itself when the disk works again.",
        ),
        ("file.unreadable", FAIL, "A file could not be read during a check.", "Check its permissions and the disk."),
        ("file.open", WARN, "Other users can access a private file.", "Run `chmod 600` on it."),
    ),
    "Key vault": (
        (
            "vault.missing",
            FAIL,
            "There is no key vault.",
            (
                "Run `lucid-node init` or `lucid-node keys import FILE`, "
                "or repeat an interrupted `lucid-node backup restore DIR`."
            ),
        ),
        ("vault.damaged", FAIL, "The vault file is damaged.", "Move it aside, then run `lucid-node keys import FILE`."),
        ("vault.unreadable", FAIL, "The vault file cannot be read.", "Check its owner and permissions."),
        (
            "vault.plaintext",
            WARN,
            "The keys are stored unencrypted.",
            "Set a passphrase with `lucid-node keys change-passphrase`.",
        ),
        (
            "vault.tpm",
            WARN,
            "The TPM cannot unlock the vault, for example after a firmware update.",
            "Run `lucid-node keys seal-tpm` again with the passphrase.",
        ),
        (
            "vault.unsaved",
            WARN,
            "The passphrase of the keys and the backups exists only on this machine, and would be lost with it.",
            "Follow the message to save it elsewhere.",
        ),
        (
            "vault.outdated",
            WARN,
            "Some of your sessions use a master key that is not in this vault.",
            "Import a newer export with `lucid-node keys import FILE --update`.",
        ),
    ),
    "Records and backups": (
        ("store.damaged", FAIL, "The record store cannot be read.", "Run `lucid-node recover`, or start the node."),
        (
            "chain.damaged",
            WARN,
            "A stopped node's chain database cannot be read.",
            "Start the node, which rebuilds it.",
        ),
        ("store.missing", FAIL, "The record store is missing.", "Run `lucid-node recover`."),
        (
            "store.behind",
            WARN,
            "The record store is older than the rest of the data directory.",
            "Run `lucid-node recover`.",
        ),
        (
            "store.unknown",
            WARN,
            "Some chunk files belong to no known session.",
            "Run `lucid-node recover` for details.",
        ),
        (
            "redo.damaged",
            WARN,
            "The second copy of the records is damaged.",
            "Stop the node and run `lucid-node scrub`.",
        ),
        (
            "store.loose",
            WARN,
            "Much of the record store's file is unused.",
            "Restart the node to compact it. That needs as much free space as the live records use.",
        ),
        (
            "retention.due",
            WARN,
            "The retention period will delete sessions within a day.",
            "Keep a session with `lucid-node hold SESSION`, or change `store.retention`.",
        ),
        (
            "retention.overdue",
            WARN,
            "Sessions are past the retention period, and nothing has applied it.",
            "Start the node, or run `lucid-node recover` now and again after the day's notice.",
        ),
        (
            "drill.due",
            WARN,
            "No recent, successful test of a key export covers all current keys.",
            "Run `lucid-node keys export --out FILE`, then `lucid-node keys check --from FILE`.",
        ),
        (
            "log.damaged",
            WARN,
            "The newest signed entries of the administrative log were removed or changed.",
            "Run `lucid-node verify log`, and compare the log with its last export.",
        ),
        (
            "backup.late",
            WARN,
            "The last backup is incomplete, or the scheduled backup is overdue.",
            "Run `lucid-node backup`, and correct any error that it reports.",
        ),
        (
            "backup.failed",
            WARN,
            "The last attempt to back up failed.",
            "Correct the error, and run `lucid-node backup`.",
        ),
        (
            "backup.check_failed",
            WARN,
            "A destination failed its daily check or `backup check`.",
            "Back up there again, then repeat the check.",
        ),
        (
            "backup.deleted_copies",
            WARN,
            "A destination may still hold deleted sessions.",
            "Connect it, and back up there with permission to delete.",
        ),
        (
            "sessions.damaged",
            WARN,
            "`scrub` found damage that it did not repair, or chunks of the newest sessions are missing.",
            "Follow the advice of `lucid-node scrub`, then run it again.",
        ),
        (
            "backup.trial",
            WARN,
            "The data directory was restored as a trial, and only reads the original's backups.",
            "If the original is no longer in use, run `lucid-node backup replace-original`.",
        ),
        (
            "backup.trial_undecided",
            WARN,
            "Nobody has said whether this restore replaces the original, so it erases nothing in backups.",
            "If the original is no longer in use, run `lucid-node backup replace-original`.",
        ),
        (
            "lease.overdue",
            WARN,
            "No storage node has confirmed the lease of your replicas for a week.",
            "Keep the node running and connected for a day, or back up the recordings.",
        ),
        (
            "backup.same_disk",
            WARN,
            "The backup is on the same physical disk as the data directory.",
            "Back up to another disk or a bucket.",
        ),
        (
            "backup.no_recordings",
            WARN,
            "The last backup left out the recordings.",
            "Set `chunks = true` under `[backup]`, and run `lucid-node backup`.",
        ),
        (
            "backup.unconfirmed",
            WARN,
            "An earlier release made the last backup, and did not record which sessions it holds.",
            "Run `lucid-node backup`.",
        ),
        (
            "sessions.unprotected",
            WARN,
            "Closed sessions are only on this disk.",
            "Back up to another disk or a bucket with `lucid-node backup`.",
        ),
    ),
    "Network and tor": (
        (
            "network.invalid",
            FAIL,
            "The network file is damaged, or the settings conflict with it.",
            "Follow the message, which names the cause.",
        ),
        (
            "network.none",
            WARN,
            "The node has joined no network, so only backups protect its recordings.",
            "Run `lucid-node network join FILE`.",
        ),
        (
            "tor.missing",
            FAIL,
            "tor is not installed. Without a network, this and the other tor findings are warnings.",
            "Run `lucid-node install-tor`.",
        ),
        ("tor.old", FAIL, "The installed tor is too old, as in Ubuntu 24.04.", "Run `lucid-node install-tor`."),
        (
            "tor.unrecommended",
            WARN,
            "The Tor network no longer recommends the running tor's version, usually because of a security fault.",
            "Install your system's updates or run `lucid-node install-tor`, then restart Lucid.",
        ),
        (
            "tor.frozen",
            FAIL,
            "tor does not respond.",
            "Restart it with `systemctl restart tor`, and check the system load.",
        ),
        (
            "tor.bridges",
            FAIL,
            "The configured bridges need a transport program that is not available.",
            "Install the program that the message names.",
        ),
        (
            "tor.control",
            FAIL,
            "tor's control socket or port cannot be used.",
            "Start tor, correct `tor.control`, or add your user to the socket's group (`debian-tor` on Debian).",
        ),
        (
            "tor.socks",
            FAIL,
            "tor's SOCKS socket or port cannot be used.",
            "Start tor, correct `tor.socks`, or add your user to the socket's group.",
        ),
        (
            "tor.open",
            WARN,
            "tor accepts commands from any user on this machine.",
            "Set `CookieAuthentication 1` in its torrc and reload it.",
        ),
        (
            "tor.down",
            WARN,
            "The daemon has no running tor, and is retrying.",
            "See the reason in the message and the node's log.",
        ),
        ("tor.connecting", WARN, "The daemon is connecting to tor.", "Try again in a minute."),
        (
            "tor.bootstrapping",
            WARN,
            "tor is connecting to the Tor network.",
            "Wait. If Tor is blocked where you are, set `tor.bridges`.",
        ),
        (
            "tor.publishing",
            WARN,
            "tor is publishing the node's onion services. Outgoing connections already work.",
            "Try again in a minute.",
        ),
        ("tor.degraded", WARN, "tor is working only in part.", "See the reason in the message."),
    ),
    "Daemon and service": (
        ("daemon.absent", WARN, "The node is not running.", "Start it with `lucid-node run` or as a service."),
        ("daemon.starting", WARN, "The node is still starting.", "Try again shortly."),
        (
            "daemon.frozen",
            FAIL,
            "The daemon does not respond.",
            "Kill the process that the message names, then start the node again.",
        ),
        ("daemon.outdated", WARN, "The running node is not the installed version.", "Restart the node."),
        (
            "daemon.refuses",
            FAIL,
            "The daemon returned an error instead of its status.",
            "Follow the message, which names the cause.",
        ),
        (
            "peers.none",
            WARN,
            "The node reaches no other member. This is normal for a few minutes after it starts.",
            "If the others are running, get a fresh invitation and run `lucid-node network join LINK`.",
        ),
        (
            "finality.waiting",
            WARN,
            "Too few voters are voting, so nothing becomes final.",
            "Ask the operators of the listed voters to start or restore them.",
        ),
        (
            "finality.single",
            WARN,
            "The network has three or more nodes, but only one voter.",
            "On the voter, admit two members with `lucid-node network admit ID ID`.",
        ),
        (
            "finality.founder",
            WARN,
            "The network follows rules 1, under which nothing becomes final without its founder.",
            "On the founder's node, run `lucid-node network upgrade`.",
        ),
        (
            "chain.behind",
            WARN,
            "This node is catching up with the chain, or its disk is full, so it cannot judge the voters.",
            "Keep it running, with free disk space.",
        ),
        (
            "chain.stuck",
            WARN,
            "This node is behind and cannot catch up, for example because its peers conflict or have no checkpoint.",
            "Follow the message. `lucid-node checkpoint load FILE` works without peers.",
        ),
        (
            "finality.restored",
            WARN,
            "This voter was restored or repaired, and waits for other voters' signatures or for blocks that it lost.",
            "Wait for the other voters, or see `lucid-node network resume-voting --help`.",
        ),
        (
            "upgrade.missed",
            WARN,
            "The running node does not follow the upgrade in its network file, or a peer has newer storage terms.",
            "Install the newer file, or restart. Otherwise the founder or voters repeat `lucid-node network upgrade`.",
        ),
        (
            "witness.denying",
            WARN,
            "The named witness persistently denies work of this node that the others confirm.",
            "Ask its operator to run `lucid-node doctor`. Tell the other members if it continues.",
        ),
        (
            "traffic.limited",
            WARN,
            "The node is near its monthly traffic limit and accepts no replicas.",
            "Raise `network.traffic_gb_per_month` and restart the node, or offer less disk space.",
        ),
        (
            "identity.twice",
            FAIL,
            (
                "Another process runs with this node's keys, such as a copy on another machine. "
                "Neither signs for the chain."
            ),
            "Stop one of them permanently, and restart the other.",
        ),
        (
            "leak.listening",
            FAIL,
            "The daemon or one of its child processes listens on a public address.",
            "Stop the node and remove whatever opened that port.",
        ),
        (
            "leak.connection",
            FAIL,
            "The daemon has a connection that bypasses Tor and reveals its IP address.",
            "Stop the node and remove whatever opened that connection.",
        ),
        (
            "leak.unknown",
            WARN,
            "The daemon's sockets could not be inspected.",
            "Try again while it is running, or list them with `sudo ss -tuwap`.",
        ),
        (
            "service.failed",
            FAIL,
            "The systemd service has failed.",
            "Find the cause with `journalctl -u lucid-node -e`, then run `systemctl restart lucid-node`.",
        ),
        (
            "service.outdated",
            WARN,
            "An installed unit is from another release, or does not allow a path, server or bridge that was added.",
            "Run the `service install` or `access on` command that the message gives.",
        ),
        (
            "service.disk_pinned",
            WARN,
            "Backup disks take turns at a mount point in a home directory, where the service cannot follow them.",
            "Mount them below `/mnt` or `/media`, and add them there.",
        ),
        (
            "service.unknown",
            WARN,
            "The state of the service could not be queried.",
            "Check that `systemctl status lucid-node` works.",
        ),
        (
            "firewall.absent",
            WARN,
            "The firewall that restricts the node's user to Tor is not loaded.",
            "Restart the systemd unit that the message names, and check its journal.",
        ),
    ),
    "Unattended access": (
        (
            "access.unavailable",
            WARN,
            "The device list is damaged, or there is no space to record a visit.",
            "Follow the message, which names the cause.",
        ),
        (
            "access.suspended",
            WARN,
            "Devices are suspended after a restore.",
            "Run `lucid-node access confirm NAME` or `lucid-node access revoke NAME` for each.",
        ),
        ("access.clock", WARN, "The clock is behind, so devices with an expiry are refused.", "Set the clock."),
        ("access.unused", WARN, "Access is on, but has no device.", "Run `lucid-node access add NAME`."),
        ("access.not_at_boot", WARN, "Access does not start after a reboot.", "Run `sudo lucid-node access on`."),
        (
            "access.stopped",
            WARN,
            "Access is on, but nothing is waiting for devices.",
            "See `journalctl -u lucid-access -e`. Without the service, run `lucid-node access serve`.",
        ),
        ("access.unpublished", WARN, "tor has not published the address.", "Try again in a minute."),
        (
            "access.degraded",
            WARN,
            "The address is published, but the listener reports a problem.",
            "See the reason in the message.",
        ),
        (
            "access.unreachable",
            WARN,
            "The address cannot be reached through Tor.",
            "Check the clock and the network connection.",
        ),
        (
            "access.desktop",
            WARN,
            "A trial of a device's virtual desktop has failed.",
            "Follow the message, which names the cause.",
        ),
        (
            "access.no_login",
            WARN,
            "A device needs the logged-in desktop, but nobody is logged in.",
            "Turn on automatic login, or add the device again with `--desktop either`.",
        ),
        (
            "access.no_consent",
            WARN,
            "GNOME or KDE Plasma would wait for your consent to a visit.",
            "Run `lucid-node share` there once, and let it remember your choice.",
        ),
        (
            "access.suspends",
            WARN,
            "The machine suspends itself when it is idle.",
            "Run `sudo systemctl mask sleep.target suspend.target`.",
        ),
        (
            "access.display_exposed",
            WARN,
            "A sandbox can reach your own X display.",
            "Use Linux 6.12 or later with Landlock, or install `slirp4netns`.",
        ),
        ("access.outdated", WARN, "The service has the units of an older release.", "Run `sudo lucid-node access on`."),
        ("access.unreported", WARN, "Nobody is notified of visits.", "Set `alerts.webhook`."),
    ),
    "TRON nodes": (
        ("tron.invalid", FAIL, "An entry of `tron.nodes` is invalid.", "Correct the entry that the message names."),
        ("tron.alone", WARN, "Only one TRON node is configured.", "Add one from another operator."),
        ("tron.key", WARN, "A `key-file` is unreadable, holds no key, or is readable by all.", "Follow the message."),
        ("tron.unchecked", WARN, "The TRON nodes could not be checked.", "Start or restart the daemon."),
        (
            "tron.reach",
            WARN,
            "A node does not serve `/wallet` or `/walletsolidity`.",
            "Check its URL, ports and API key.",
        ),
        ("tron.network", WARN, "A node belongs to another TRON network.", "Replace it in `tron.nodes`."),
        ("tron.sync", WARN, "A node's newest final block is over 10 minutes old.", "Wait until it has caught up."),
        ("tron.calls", WARN, "A node does not simulate contract calls.", "Set `vm.supportConstant = true`."),
        ("tron.receipts", WARN, "A node does not report the outcome of transactions.", "Follow the message."),
        ("tron.history", WARN, "A node lacks blocks of the last 60 days.", "Keep it running, or use a full node."),
        (
            "tron.events",
            WARN,
            "A node has no JSON-RPC API, or no log index for some of the last 60 days.",
            "Enable JSON-RPC. It indexes only the blocks that arrive from then on.",
        ),
    ),
    "Updates": (
        (
            "update.waits",
            WARN,
            "An update is available but cannot be installed yet.",
            "See the reason in `lucid-node update status`.",
        ),
        (
            "update.failed",
            WARN,
            "A release failed its health check and was rolled back.",
            "See the reason in `lucid-node update status`, and report it to the publishers.",
        ),
        (
            "update.unseen",
            WARN,
            "The list of releases could not be fetched or verified.",
            "See the error in `lucid-node update status`.",
        ),
    ),
    "Findings of `--online`": (
        ("online.recording", FAIL, "The test recording failed.", "Run `lucid-node doctor`; check `record.encoder`."),
        (
            "online.no_video",
            WARN,
            "No virtual display starts, so a file was recorded.",
            "To test video, install `xvfb` and run the check in a terminal, not in the service.",
        ),
        (
            "online.no_tor",
            FAIL,
            "tor or a bridge's program is missing, or tor is stopped or external.",
            "Follow the message.",
        ),
        ("online.tor", FAIL, "tor did not connect.", "Check the connection and the clock, or set `tor.bridges`."),
        ("online.publish", FAIL, "The temporary address was not published.", "Check the clock, and try again."),
        ("online.dial", FAIL, "The temporary address was not reached.", "Check the clock, and try again."),
        ("online.interrupted", FAIL, "The circuits closed or stalled.", "Try again, on a wired connection."),
        ("online.latency", WARN, "Typing will lag.", "Pause other transfers, or try other bridges or none."),
        ("online.throughput", WARN, "Scrolling will stutter.", "Pause other transfers, or share a smaller screen."),
        ("online.timestamps", FAIL, "An authority sent no valid timestamp.", "Try again, then choose another."),
        ("online.bucket", FAIL, "A bucket cannot be listed.", "Check its URL and keys, and that it accepts Tor."),
        ("online.webhook", FAIL, "The webhook's server does not respond.", "Check `alerts.webhook`."),
        ("online.webhook_refused", WARN, "The webhook's server may block Tor.", "Run `lucid-node alerts test`."),
        ("online.updates", FAIL, "The releases cannot be listed.", "Try again later, then tell the publishers."),
        ("online.tron", FAIL, "A TRON node cannot be queried.", "Check its entry in `tron.nodes`."),
    ),
    "Disk and clock": (
        ("disk.full", FAIL, "The disk is almost full.", "Free at least 1 GB."),
        ("disk.low", WARN, "The disk is running out of space.", "Free at least 1 GB."),
        (
            "disk.failing",
            WARN,
            "The disk has reported errors, or its data was repaired three times in seven days.",
            "Run `lucid-node backup --chunks --to DIR` to another disk, then replace this one or run `e2fsck` on it.",
        ),
        (
            "quota.full",
            WARN,
            "Your own chunks have filled, or nearly filled, their quota.",
            "Raise `store.quota_gb`, or delete sessions.",
        ),
        (
            "quota.promised",
            WARN,
            "The node offers other nodes more space than is free.",
            "Lower `store.replicas_gb`, or free disk space.",
        ),
        (
            "clock.behind",
            FAIL,
            "The clock is earlier than the date of the network file or of tor's newest relay list.",
            "Set the clock.",
        ),
        (
            "clock.off",
            WARN,
            "Most members disagree with the clock, or half do and it may be ahead. The node signs no blocks or votes.",
            "Set the clock. If only half disagree, also check the members that the message names.",
        ),
        (
            "clock.unsynchronised",
            WARN,
            "The clock is not synchronised, and recordings carry its time.",
            "Install `systemd-timesyncd`.",
        ),
    ),
}


def pages() -> dict[str, str]:
    blocks = [INTRODUCTION]
    for subject, rows in CODES.items():
        cells = [(f"`{code}`", *rest) for code, *rest in rows]
        blocks += [f"## {subject}", table(("code", "severity", "meaning", "fix"), cells)]
    blocks += ["## The online check", ONLINE, table(("field", "content"), REPORT_FIELDS)]
    return {"docs/reference/doctor.md": page("Findings of `doctor`", "tools/reference/doctor.py", blocks)}
