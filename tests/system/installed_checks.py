"""The checks of an installation that need nothing but a newcomer and the outside services that they are given."""

import shutil

from node.files.failures import load_failures
from node.sessions.storage.replica_disk import DISK_FAILURE
from tests.node.alerts.receivers import Receiver
from tests.pipeline.authorities import CA, TIME_STAMPING, Authority, certify
from tests.system.installation import REPLICAS, Installation

ROOT = certify("Test Root", None, CA)
SIGNER = certify("Test TSA", ROOT, TIME_STAMPING)


def check_checkpoint_is_served(machine: Installation) -> None:
    machine.until("installed checkpoint", lambda: "checkpoint.installed" in machine.newcomer.log.read_text())
    offered = shutil.copy(machine.home.offered_checkpoint, machine.folder / "offered")
    epoch = machine.at_newcomer("checkpoint", "show", str(offered))["hour"]
    machine.status(lambda status: status["chain"]["final_hour"] > epoch, machine.newcomer)


def check_backup_to_two_disks(machine: Installation) -> None:
    """Both were mounted when the service started, and only Blue is backup.to."""
    for disk in ("Blue", "Green"):
        machine.backed_up(machine.standalone_session, disk)
        assert machine.restores(machine.standalone_session, disk)


def check_backup_to_swapped_disks(machine: Installation) -> None:
    machine.swap("Red")
    try:
        machine.backed_up(session := machine.record(), "Red")
        assert machine.restores(session, "Red")
        assert not machine.has_receipt(session, "Blue")
    finally:
        machine.swap("Blue")
    machine.backed_up(session, "Blue")
    assert machine.restores(session, "Blue")


def check_missing_timestamps_are_requested(machine: Installation, authority: Authority) -> None:
    """The authority is down for the recorder, so only the service can have obtained them."""
    authority.response = b"down"
    machine.configure({"timestamps": "on"})
    session = machine.record()
    assert not [*(machine.home.timestamps / session).glob("*")]
    authority.response = None
    machine.until("timestamps", lambda: len([*(machine.home.timestamps / session).glob("*.tsr")]) == 2)
    machine.configure({"timestamps": "off"})
    verdict = machine.lucid("verify", session, "--require", "timestamped")
    assert {stamp["authority"] for stamp in verdict["timestamps"]} == {"Test TSA"}


def check_alert_about_replica_disk(machine: Installation, webhook: Receiver) -> None:
    machine.unplug(REPLICAS)
    try:
        machine.until("report of the missing disk", lambda: DISK_FAILURE in load_failures(machine.home.path))
        machine.hasten_health_check()
        machine.until("alert", lambda: "ReplicaDiskFails" in webhook.names())
    finally:
        machine.plug("replicas", REPLICAS)
    machine.until("return of the disk", lambda: DISK_FAILURE not in load_failures(machine.home.path))
