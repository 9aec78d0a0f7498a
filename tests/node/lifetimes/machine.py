"""Whole lifetimes of a firm's recordings, as a Hypothesis state machine over the real commands.

It asserts three promises, each of which `Violation` names:

    last copy   Lucid removes no last copy of a recording that its holder has not decided to delete
    safe        what a status calls delivered or backed up can be played, and in the end so can all that still exists
    undone      a deletion that a surviving record knows of is not undone

The model knows only who has decided what, and who has been told. Where a recording is, it reads from the disks.
"""

import shutil
import tempfile
from collections import defaultdict
from contextlib import contextmanager
from pathlib import Path

from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule, run_state_machine_as_test

from tests.node.lifetimes.firm import Firm

DISKS = ("blue", "red")
disks = st.sampled_from(DISKS)
workstations = st.sampled_from(["ann", "ann", "bob"])
parties = st.sampled_from(["office", "office", "ann", "ann", "bob", "laptop"])
FATES = ("kept", "sent", "delivered", "backed up", "deleted")
fates = st.sampled_from(FATES)
mishaps = st.sampled_from([None, None, "workstation", "archive", "wipe", "damage"])
picks = st.integers(0, 2)
"""A recording, counted from the newest."""
ANY_OUTCOME = (0, 1)
RETIRED_MAX = 2
ROUNDS = 4
"""A notice, a question, a delivery and its receipt."""


class Violation(AssertionError):
    def __init__(self, kind, detail, steps):
        super().__init__("\n".join([f"{kind}: {detail}", *steps]))
        self.kind = kind


class Lifetime(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self._folder = Path(tempfile.mkdtemp(prefix="lucid-lifetime-"))
        self.firm = Firm(self._folder)
        self.office, self.laptop = self.firm.office, self.firm.laptop
        self.steps = []
        self.decided = set()
        """The pairs of a machine and a recording that it has ever deleted."""
        self.knows = defaultdict(set)
        """The decisions of which each machine has a record."""
        self.saved = {}
        """What a machine knew when it was copied to a disk or an image."""
        self.unnoticed = set()
        """The recordings that are damaged in the archive, which has had no reason to look."""
        self.retired = []

    def teardown(self):
        shutil.rmtree(self._folder)

    def _party(self, name):
        return {"office": self.office, "laptop": self.laptop, **self.firm.workstations}[name]

    def _pick(self, pick):
        return self.firm.recordings[-1 - pick % len(self.firm.recordings)]

    def _require(self, holds, kind, detail):
        if not holds:
            raise Violation(kind, detail, self.steps)

    @contextmanager
    def _acting(self, step):
        """Check that what Lucid does in a block removes no last copy without a decision."""
        self.steps.append(step)
        before = self.firm.copies(DISKS)
        yield
        after = self.firm.copies(DISKS)
        for recording, places in before.items():
            for holder, medium in () if after[recording] else places:
                is_settled = medium == "drop" and (
                    (self.office, recording) in self.decided or recording in self.unnoticed
                )
                kind = f"last copy in the {medium}" if medium not in DISKS else "last copy on a disk"
                self._require((holder, recording) in self.decided or is_settled, kind, f"{recording} at {holder}")

    # Recording and delivering

    @initialize(fate=fates, mishap=mishaps)
    def back_up_new_machines(self, fate, mishap):
        for name in ("office", "ann"):
            self.back_up(name, "blue")
        self.record("ann", fate, mishap)

    @rule(name=workstations, fate=fates, mishap=mishaps)
    def record(self, name, fate, mishap):
        """Record, and let the recording go some of its usual way until something is lost."""
        with self._acting(f"{name} records"):
            self.firm.record(self._party(name))
        way = FATES[: FATES.index(fate) + 1]
        if "sent" in way:
            self.send(name, None)
        if "delivered" in way:
            self.exchange(name)
        if "backed up" in way:
            self.back_up("office", "red")
        if "deleted" in way:
            self.delete(0, "recorder", is_told=True)
        machine = {"workstation": self._party(name), "archive": self.office}.get(mishap)
        if (machine, "blue") in self.saved:
            self._restore_and(machine, "blue", "swap disks")
        elif mishap == "damage":
            self.damage_archive(0, removes=False, then="send again")
        elif mishap == "wipe" and len(self.retired) < RETIRED_MAX:
            self.reinstall(name)

    @rule(name=workstations)
    def crash(self, name):
        self.steps.append(f"{name} crashes while recording")
        self.firm.record(self._party(name), crashes=True)

    @rule(name=workstations, cut=st.none() | st.integers(0, 5))
    def send(self, name, cut):
        with self._acting(f"{name} sends, cut after {cut}"), self.firm.power_cut(1000 if cut is None else cut):
            self._party(name)("archive", "send", codes=ANY_OUTCOME)

    @rule(cut=st.none() | st.integers(0, 3))
    def collect(self, cut):
        with self._acting(f"office collects, cut after {cut}"), self.firm.power_cut(1000 if cut is None else cut):
            self.office("archive", "collect", codes=ANY_OUTCOME)

    @rule(pick=picks)
    def send_again(self, pick):
        recording = self._pick(pick)
        workstation = recording.recorder
        if workstation not in self.retired and workstation.plays(recording):
            with self._acting(f"{recording} is sent again"):
                workstation("archive", "send", recording.session, "--yes", codes=ANY_OUTCOME)
            self.unnoticed.discard(recording)
            self._exchange(workstation)

    @rule(name=workstations)
    def exchange(self, name):
        self._exchange(self._party(name))

    def _exchange(self, workstation):
        """Let both nodes run until they have nothing more to say, and check what the workstation then reports."""
        office = self.office
        with self._acting(f"{workstation} and office run"):
            for _ in range(ROUNDS):
                office("archive", "collect", codes=ANY_OUTCOME)
                workstation("archive", "send", codes=ANY_OUTCOME)
            office.merge([])
        rows = workstation.rows()
        listed = [each for each in self.firm.recordings if each.session in rows]
        for recording in listed:
            if rows[recording.session]["archives"] == {"Office": "delivered"} and recording not in self.unnoticed:
                self._require(office.plays(recording), "called delivered", recording)
        # An archive that has deleted a session takes no news of it.
        told = {(office, each) for each in listed}
        told |= {(workstation, each) for each in listed if (office, each) not in self.decided}
        self._share(workstation, office, told)

    def _share(self, first, second, decisions):
        known = (self.knows[first] | self.knows[second]) & decisions
        for machine in (first, second):
            self.knows[machine] |= known
            self._check_deletions(machine)

    def _check_deletions(self, machine):
        rows = machine.rows()
        for decider, recording in [*self.knows[machine]]:
            row = rows.get(recording.session)
            if decider is not machine or row is None or row["state"] in ("deleted", "elsewhere"):
                continue
            if row["legal_hold"]:  # it prevails, and ends the decision
                for known in (*self.knows.values(), *self.saved.values()):
                    known.discard((decider, recording))
            else:
                self._require(not machine.plays(recording), "undone", f"{recording} at {machine}")

    # Deciding

    @rule(pick=picks, on=st.sampled_from(["recorder", "office", "laptop"]), releases=st.booleans())
    def hold(self, pick, on, releases):
        recording = self._pick(pick)
        machine = recording.recorder if on == "recorder" else self._party(on)
        if machine not in self.retired:
            with self._acting(f"{machine} {'releases' if releases else 'holds'} {recording}"):
                machine("hold", recording.session, *["--release"] * releases, codes=(0, 1, 2, 3))

    @rule(pick=picks, on=st.sampled_from(["recorder", "recorder", "office"]), is_told=st.booleans())
    def delete(self, pick, on, is_told):
        recording = self._pick(pick)
        machine = recording.recorder if on == "recorder" else self.office
        row = None if machine in self.retired else machine.rows().get(recording.session)
        if row is None or row["state"] == "deleted":
            return
        with self._acting(f"{machine} deletes {recording}"):
            is_deleted = machine("delete", recording.session, "--yes", codes=(0, 1, 2, 3))["code"] == 0
            self._require(not (is_deleted and row["legal_hold"]), "held", recording)
            self._note_decisions(machine, [recording] * is_deleted)
        if is_told and recording.recorder not in self.retired:
            self._exchange(recording.recorder)

    @rule(name=st.sampled_from(["ann", "ann", "bob", "office"]))
    def apply_retention(self, name):
        machine = self._party(name)
        before = machine.rows()
        with self._acting(f"{name} applies retention"):
            machine.expire()
            after = machine.rows()
            gone = {session for session, row in before.items() if row["state"] != after[session]["state"] == "deleted"}
            for session in gone:
                is_awaited = "unconfirmed" in (before[session]["archives"] or {}).values()
                self._require(not (is_awaited or before[session]["legal_hold"]), "expired too early", session)
            self._note_decisions(machine, [each for each in self.firm.recordings if each.session in gone])

    def _note_decisions(self, machine, recordings):
        self.decided |= {(machine, recording) for recording in recordings}
        self.knows[machine] |= {(machine, recording) for recording in recordings}

    @rule()
    def meet_laptop(self):
        with self._acting("office and laptop meet"):
            self.laptop.merge(self.office.index())
            self.office.merge(self.laptop.index())
        self._share(self.office, self.laptop, {pair for pair in self.decided if pair[0] is self.office})

    # Losing

    @rule(pick=picks, removes=st.booleans(), then=st.sampled_from(["nothing", "scrub", "send again"]))
    def damage_archive(self, pick, removes, then):
        recording = self._pick(pick)
        file = self.office.chunk(min(recording.chunks))
        if not file.exists():
            return
        self.steps.append(f"{recording} is damaged in the office")
        if removes:
            file.unlink()
        else:
            file.write_bytes(bytes(file.stat().st_size))
        self.unnoticed.add(recording)
        if then == "scrub":
            self.scrub()
        elif then == "send again":
            self.send_again(pick)

    def scrub(self):
        with self._acting("office scrubs"):
            self.office("scrub", codes=(0, 1, 3))
            self.office("archive", "collect", codes=ANY_OUTCOME)
        self.unnoticed.clear()

    @precondition(lambda self: len(self.retired) < RETIRED_MAX)
    @rule(name=workstations)
    def reinstall(self, name):
        """Wipe a workstation, and replace it on the archive as the manual says."""
        old, office = self._party(name), self.office
        rows = old.rows()
        unsent = [each for each in self.firm.recordings if each.session in rows and not rows[each.session]["deletion"]]
        unsent = [each for each in unsent if rows[each.session]["archives"] == {"Office": "unconfirmed"}]
        self._require(old("archive", "status")["archives"][0]["waiting"] >= len(unsent), "not counted", unsent)
        shutil.rmtree(old.home.path)
        self.retired.append(old)
        with self._acting(f"{old} is wiped and removed"):
            is_silent = office("archive", "remove", old.name, codes=(0, 2))["code"] == 0
        for recording, places in self.firm.copies(DISKS).items():
            is_wanted = (office, recording) not in self.decided and recording not in self.unnoticed
            if is_silent and is_wanted and (old, "drop") in places:
                self._require(office.plays(recording), "abandoned", recording)
        self.firm.workstations[name] = self.firm.install(f"{name}{len(self.retired)}")
        self.firm.accept_workstations()

    # Backing up and restoring

    @rule(name=parties, disk=disks)
    def back_up(self, name, disk):
        self._back_up(self._party(name), disk)

    def _back_up(self, machine, disk):
        with self._acting(f"{machine} backs up to {disk}"), self.firm.connected(disk, machine) as place:
            machine("backup", "--to", place, codes=ANY_OUTCOME)
        earlier = {pair for pair in self.saved.get((machine, disk), ()) if pair[0] is machine}
        listed = machine.rows()
        self.saved[machine, disk] = earlier | {pair for pair in self.knows[machine] if pair[1].session in listed}
        copies = self.firm.copies(DISKS)
        for recording in self.firm.recordings:
            protection = (listed.get(recording.session) or {}).get("protection") or {"backups": []}
            if any(backup["place"] == str(place) for backup in protection["backups"]):
                self._require((machine, disk) in copies[recording], "called backed up", recording)

    @rule(name=parties)
    def take_image(self, name):
        machine = self._party(name)
        self.steps.append(f"{name} is imaged")
        shutil.rmtree(self._image(machine), ignore_errors=True)
        shutil.copytree(machine.home.path, self._image(machine))
        self.saved[machine, "image"] = set(self.knows[machine])

    def _image(self, machine):
        return machine.home.path.with_suffix(".image")

    @precondition(lambda self: self._backups())
    @rule(choice=st.integers(0, 7), then=st.sampled_from(["nothing", "run", "swap disks"]))
    def restore_any(self, choice, then):
        backups = self._backups()
        self._restore_and(*backups[choice % len(backups)], then)

    def _restore_and(self, machine, medium, then):
        self.restore(machine, medium)
        for workstation in self.firm.workstations.values() if then != "nothing" else ():
            if machine in (workstation, self.office):
                self._exchange(workstation)
        for disk in DISKS if then == "swap disks" else ():
            self._back_up(machine, disk)

    def _backups(self):
        return [(machine, medium) for machine, medium in self.saved if machine not in self.retired]

    def restore(self, machine, medium):
        """Replace a machine with an earlier copy, and start its node."""
        self.steps.append(f"{machine} is restored from {medium}")
        if medium == "image":
            shutil.rmtree(machine.home.path)
            shutil.copytree(self._image(machine), machine.home.path)
        else:
            self.firm.restore(medium, machine)
        self.knows[machine] = set(self.saved[machine, medium])
        if machine is self.office:
            self.firm.accept_workstations()
            self.collect(None)
            self.unnoticed.clear()
        elif machine is not self.laptop:
            with self._acting(f"{machine} starts"):
                machine("archive", "send", codes=ANY_OUTCOME)

    @rule(name=parties, disk=disks)
    def add_sessions(self, name, disk):
        machine = self._party(name)
        if (machine, disk) in self.saved:
            with self._acting(f"{name} adds the sessions of {disk}"), self.firm.connected(disk, machine) as place:
                machine("backup", "add-sessions", "--from", place, codes=ANY_OUTCOME)
            self.knows[machine] |= {pair for pair in self.saved[machine, disk] if pair[0] is machine}
            self._check_deletions(machine)

    @rule()
    def gather_everything(self):
        """Do what the manual says after a loss. Every recording that still exists can then be played in the archive."""
        for old in self.retired:
            self.firm.accept(old)
        for name in ("office", *self.firm.workstations):
            for disk in DISKS:
                if (self._party(name), disk) in self.saved:
                    self.back_up(name, disk)
                    self.add_sessions(name, disk)
        self.scrub()
        for disk in (disk for disk in DISKS if (self.office, disk) in self.saved):
            with self.firm.connected(disk, self.office):
                self.scrub()
        for workstation in self.firm.workstations.values():
            self._exchange(workstation)
        for recording, places in self.firm.copies(DISKS).items():
            reachable = [place for place in places if place[0] not in self.retired or place[1] == "drop"]
            reachable = [place for place in reachable if (place[0], recording) not in self.decided]
            if reachable and (self.office, recording) not in self.decided:
                self._require(self.office.plays(recording), "not in the archive", f"{recording} is at {reachable}")


def live(number, lifetimes, steps, machine=Lifetime):
    """Run seeded lifetimes. A failure is not shrunk, because that would take hours; it lists its steps."""
    options = settings(
        max_examples=lifetimes,
        stateful_step_count=steps,
        phases=[Phase.generate],
        deadline=None,
        database=None,
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(seed(number)(type(machine.__name__, (machine,), {})), settings=options)
