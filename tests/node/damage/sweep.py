"""Damages one kind of file at a time, tries everything, and reports each broken rule."""

import gc
import os
import re
from contextlib import nullcontext, suppress
from importlib import import_module
from unittest.mock import patch

from node.access.machine import diagnosis
from node.exits import CRASHED, DONE
from tests.node.damage import forking, remedies
from tests.node.damage.cases import Snapshot
from tests.node.damage.expectations import UNREPORTED
from tests.node.damage.forking import Fork, Outcome, attempt, run_command, running_daemon
from tests.node.damage.probes import DAEMON, Probe, command_probes, guest_probes, web_probes

_DAEMON = Probe("run", None, needs=DAEMON)
_SCRUBBED = "chunks/* moved/* timestamps/* search/* admin-log/*"
"""The files that grow with the sessions. `doctor` leaves them to `scrub`, and reports what that has left."""
_OF_DESKTOPS = "access* config.toml version"
"""The files that a virtual desktop depends on. `doctor` starts one as a trial, which costs more than all the probes."""


class Sweep:
    """The sweep of a data directory as it is now. Each probe starts from the same damaged state."""

    def __init__(self, used):
        self._used = used
        self._snapshot = Snapshot(used.root)
        self._probes = [*command_probes(used), *guest_probes(used)]
        self._web_probes = web_probes(used)
        self._recordings = [
            path for path in self._snapshot.contents if re.search("/(chunks|tier)/.*[0-9a-f]{32}", path)
        ]
        self._usual_findings = {_identity(finding) for finding in self._doctor().answer["findings"]}
        assert not any(code.startswith("file.") for code, _ in self._usual_findings), self._usual_findings
        self._intact, self._touched = {}, {}
        for probe in self._probes:
            self._snapshot.restore()
            self._intact[probe.name], self._touched[probe.name] = Fork(lambda: _traced(probe.run)).wait().answer  # noqa: B023
        self._snapshot.restore()
        for name, (outcome, paths) in self._serve(self._web_probes, is_traced=True).items():
            self._intact[name], self._touched[name] = outcome, paths
        self._snapshot.restore()
        wrong = {
            probe.name: outcome.text[-1500:]
            for probe in (*self._probes, _DAEMON, *self._web_probes)
            if _has_crashed(outcome := self._intact[probe.name]) or (outcome.code == DONE) == probe.is_forbidden
        }
        assert not wrong, f"without any damage: {wrong}"
        for module in forking.imported:
            with suppress(ImportError):  # some libraries create modules at run time
                import_module(module)
        gc.freeze()

    def faults(self, case):
        """Yield a line for each rule that this damage breaks."""
        without_trial = patch.object(diagnosis, "desktop_problems", return_value={})
        with nullcontext() if case.matches(_OF_DESKTOPS) else without_trial:
            yield from self._try_everything(case)

    def _try_everything(self, case):
        for probe in self._affected(case, self._probes):
            self._damage(case)
            yield from self._judge(case, probe, probe.run())
            yield from self._lost_recordings(case, probe.name)
        if probes := self._affected(case, [_DAEMON, *self._web_probes]):
            self._damage(case)
            yield from self._judge_served(case, probes)
            yield from self._lost_recordings(case, _DAEMON.name)
        self._damage(case)
        yield from self._diagnose(case)
        self._snapshot.restore()

    def _damage(self, case):
        self._snapshot.restore()
        case.apply()

    def _affected(self, case, probes):
        """Leave out the probes that never look at the intact file, and so cannot notice its damage."""
        if case.matches("store/*"):  # LMDB opens its files without Python
            return probes
        paths = set(map(str, case.paths))
        if case.damage == "removed":
            paths |= {f"{path.parent}/*" for path in case.paths}
        return [probe for probe in probes if paths & self._touched[probe.name] or case.matches(probe.checks)]

    def _serve(self, probes, *, is_traced=False):
        """Return the outcomes of a daemon and of the probes of its web UI, each with the paths that it touched."""

        def serve():
            if is_traced:
                forking.trace_files()
            results = {}
            with running_daemon(self._used.home) as daemon:
                for probe in probes:
                    forking.touched.clear()
                    results[probe.name] = attempt(probe.run), _with_parents(forking.touched)
                forking.touched.clear()
            return Outcome(DONE, results | {_DAEMON.name: (daemon.outcome, _with_parents(forking.touched))})

        outcome = Fork(serve).wait()
        return outcome.answer or {_DAEMON.name: (outcome, set())}

    def _judge_served(self, case, probes):
        probes = [probe for probe in probes if probe is not _DAEMON]
        results = self._serve(probes)
        daemon, _ = results[_DAEMON.name]
        yield from self._judge(case, _DAEMON, daemon)
        for probe in probes:
            if probe.name in results:
                yield from self._judge(case, probe, results[probe.name][0], may_fail=daemon.code != DONE)

    def _judge(self, case, probe, outcome, *, may_fail=False):
        if _has_crashed(outcome):
            yield f"internal error in `{probe.name}`: {self._excerpt(outcome)}"
        elif probe.is_forbidden:
            if outcome.code == DONE and not case.matches(probe.needs):
                yield f"access gained by `{probe.name}`"
        elif outcome.code != DONE:
            if not may_fail and not case.matches(f"version {probe.needs} {probe.lists} {probe.checks}"):
                yield f"needless failure of `{probe.name}`: {self._excerpt(outcome)}"
        elif case.matches(probe.checks):
            yield f"false ok from `{probe.name}`"
        elif outcome.answer != self._intact[probe.name].answer and not case.matches(probe.lists):
            yield f"wrong answer from `{probe.name}`: {outcome.answer!r:.200}"

    def _excerpt(self, outcome):
        lines = [line for line in outcome.text.splitlines() if not line.startswith("{")]
        if outcome.code == CRASHED:
            with suppress(OSError):
                lines += (self._used.home.path / "crash.txt").read_text(errors="replace").splitlines()
        frames = re.findall(r'File ".*/((?:node|pipeline)/.*)", line (\d+)', "\n".join(lines))
        message = [line.strip(" |")[:400] for line in lines if line.strip(" |+-")][-1:]
        return " ".join([*map(":".join, frames[-3:]), *message])

    def _lost_recordings(self, case, culprit):
        spared = self._recordings
        if case.damage == "unreadable":
            for path in filter(os.path.exists, case.paths):
                path.chmod(0o700)
        else:
            spared = [path for path in spared if not path.startswith(tuple(map(str, case.paths)))]
        if lost := self._snapshot.lost(spared):
            yield f"recording destroyed by `{culprit}`: {lost[0]}"

    def _doctor(self):
        return run_command(self._used.home, "doctor", "--offline")

    def _scrub(self):
        return run_command(self._used.home, "scrub", "--no-repair")

    def _advice(self, doctor):
        return [
            finding["mend"] for finding in doctor.answer["findings"] if _identity(finding) not in self._usual_findings
        ]

    def _diagnose(self, case):
        doctor = self._doctor()
        if "findings" not in (doctor.answer or {}):
            yield f"`doctor` gives up: {self._excerpt(doctor)}"
            return
        advice = self._advice(doctor)
        if naming := [text for text in advice if self._names(case, text)]:
            yield from self._repair(case, naming)
        elif case.matches(_SCRUBBED) and self._scrub().code != DONE:
            yield from self._repair(case, ["`lucid-node scrub`"])
        elif not case.matches(" ".join(UNREPORTED)):
            yield f"`doctor` does not name the file: {advice}"

    def _names(self, case, text):
        """Return whether a text names the file, something in the directory, or the file's collection."""
        is_collected = case.matches("store/?* admin-log/entries/?* timestamps/N/?*:removed payrolls/signed/?*:removed")
        paths = [path.parent for path in case.paths] if is_collected else case.paths
        return any(re.search(rf"{re.escape(str(path))}(?![.-]?\w)", text) for path in paths)

    def _repair(self, case, advice):
        if case.damage == "unreadable":  # the other findings about an intact file then go away unheeded
            advice = [text for text in advice if "`chmod" in text] or advice
        steps, left = [], advice
        for _ in range(2):  # setting a file aside may lead to the advice for a missing one
            steps += [step for text in dict.fromkeys(left) for step in remedies.follow(self._used, text)]
            doctor = self._doctor()
            if not (left := [text for text in self._advice(doctor) if self._names(case, text) or doctor.code]):
                break
        for line, outcome in steps:
            if _has_crashed(outcome):
                yield f"internal error in the remedy `{line}`: {self._excerpt(outcome)}"
        if left or (case.matches(_SCRUBBED) and self._scrub().code != DONE):
            yield f"the remedy does not work: {advice[0]} {[self._excerpt(outcome) for _, outcome in steps]} {left}"
            return
        if case.matches("config.toml"):  # the remedy is the defaults, to which the owner adds the former choices
            self._used.home.write_settings({"store_chunks_to": str(self._used.root / "tier")})
        for probe in self._affected(case, self._probes):
            if probe.is_forbidden or probe.name.startswith(("extract", "status")):
                (self._used.root / "out").unlink(missing_ok=True)
                outcome, intact = probe.run(), self._intact[probe.name]
                if (outcome.code == DONE, outcome.answer) != (intact.code == DONE, intact.answer):
                    yield f"after the remedy, `{probe.name}` has another result: {self._excerpt(outcome)}"
        if case.matches("web/*"):
            forbidden = [probe for probe in self._web_probes if probe.is_forbidden]
            yield from (f"after the remedy, {fault}" for fault in self._judge_served(case, forbidden))
        yield from self._lost_recordings(case, "the remedy")


def _identity(finding):
    return finding["code"], re.sub(r"\d+", "", finding["mend"])


def _has_crashed(outcome):
    return outcome.code == CRASHED or "Traceback (most" in outcome.text or "internal error" in outcome.text


def _traced(run):
    forking.trace_files()
    return Outcome(DONE, (run(), _with_parents(forking.touched)))


def _with_parents(paths):
    return {path[: match.start()] for path in paths for match in re.finditer("/|$", path)}
