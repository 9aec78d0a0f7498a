"""A data directory that has used every feature, written by the commands and by the features' own writers.

Some files exclude each other, so it grows in stages. Its backup, its moved chunks and its exported keys lie beside it.
"""

import json
import os
import random
import shutil
import signal
import time
from collections import defaultdict
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

import trio

from consensus.history.trusted_block import TrustedBlock
from consensus.ids import NO_NETWORK
from consensus.records import pack
from consensus.signing import KeyPair
from consensus.time_units import DAY_MS
from node.access.devices import set_mark
from node.access.managing.actions import DeviceRequest, add_device, turn_on
from node.accounts.account_names import store_owners
from node.alerts import Alert, queue_alert
from node.alerts.passed_files import UPGRADE, PassedFile, note_passed
from node.backup_destinations.outcomes import save_check
from node.files.failures import report_failure
from node.health.monitor import check_once
from node.home.data_directory import Home
from node.home.replica_location import ReplicaLocation, save_location
from node.jobs.directory import new_job, update_record
from node.joining.enrolment import FetchedNetwork
from node.joining.sync.trusted_block import write_trusted_block
from node.moving.move import _store_request
from node.net.contacts import MemberContact, write_contacts
from node.network_spec.membership import load
from node.payouts.address_requests.request_files import store_request
from node.payouts.address_requests.request_slots import sign_address
from node.payouts.batches.batch import BatchFile, PayrollBatch
from node.payouts.batches.send_problems import note_problem
from node.payouts.multisig.treasury_view import store_view
from node.payouts.payrolls.due_file import DuePeriod, store_due
from node.payouts.stages.stage_change import AppliedStages
from node.runtime.entrypoint import explain
from node.sessions.open_home import open_for_writing
from node.sessions.recording.portal_access import token_file
from node.sessions.storage import store_location
from node.sessions.storage.offload import ChunkOffloader, _Position
from node.sessions.storage.tiers import offload_settings
from node.sharing.reconnecting.agreements import Agreements, GuestAgreement, SignedAgreement
from node.transport.setup import onion_keys, onion_seed
from node.tron.addresses import format_address
from node.updates.preferences import request_update
from node.wallet.keyring import write_sealed
from node.wallet.passphrases import unlock
from node.wallet.sign_in_factors import STEP_S, code_at
from node.web.accounts import Accounts, Scope
from node.web.pages.policies import save_policy
from node.web.playback.recordings import Recordings
from node.web.session_pages.thumbnails import Thumbnails
from node.web.settings.backups import read_bucket
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Role
from pipeline.sources.portal.consent import store_token
from tests.node.damage.forking import run_command, running_daemon, start_command
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, serving
from tests.pipeline.films import picture
from tests.system.waiting import wait_blocking
from tests.vectors import payroll as vectors

PASSPHRASE = "correct horse battery staple"
BUCKET = {"to": "http://127.0.0.1:1/bucket", "region": "", "access": "access", "secret": "secret"}
GUEST = KeyPair.from_seed(b"g" * 32).public


@dataclass
class UsedHome:
    """The directory, and what its owner and its visitors know."""

    root: Path
    created_s: float = field(default_factory=time.time)
    sessions: dict = field(default_factory=dict)
    recordings: dict = field(default_factory=dict)
    credentials: dict = field(default_factory=dict)

    @property
    def home(self):
        return Home(self.root / "home")

    @property
    def accounts(self):
        """The web UI's credentials with a stopped clock, so that no link or code expires during a sweep."""
        return Accounts(self.home.web, lambda: self.created_s)

    def totp_code(self, steps_ahead):
        return code_at(self.credentials["totp"], int(self.created_s) // STEP_S + steps_ahead)

    def run(self, *words):
        outcome = run_command(self.home, *words)
        assert outcome.code == 0, (words, outcome.text)
        return outcome.answer

    def record(self, name, content):
        (self.root / "input").write_bytes(content)
        self.sessions[name] = self.run("record", "--input", self.root / "input")["session"]
        self.recordings[name] = content


def use_standalone(used):
    home, root = used.home, used.root
    (root / "passphrase").touch(0o600)
    (root / "passphrase").write_text(PASSPHRASE)
    used.run("init")
    home.write_settings({"web_listen": ""})  # the probes call the application without a server process
    _record_sessions(used)
    _use_web(used)
    _admit_guests(used)
    _use_payouts(home)
    with new_job(home.jobs, "record") as (job, _lock):
        update_record(job, has_ended=True, error="the disk is full", error_id="disk_full")
    store_token(token_file(home, is_shared=False), "4f6c1a52-7d0e-4c39-9a55-0b8e3d2f7a61")
    request_update(home.updates, "0.4.0")
    onion_keys(home)
    onion_seed(home.web_onion)
    onion_seed(home.rpc_onion)
    queue_alert(home, Alert("Test", "a delivered alert"))
    report_failure(home.path, "example", "an example has failed")
    _export_keys(used)
    with running_daemon(home):
        check_once(home, wall_ms())
        wait_blocking("delivered alert", lambda: any(home.alerts.glob("kept/*.told")))
        assert Thumbnails(home, Recordings(home)).make(bytes.fromhex(used.sessions["held"]))
    (home.alerts / "shown").write_text('["1-a"]')  # only a desktop creates it
    queue_alert(home, Alert("Test", "a pending alert"))
    (root / "backup").mkdir()
    used.run("backup", "--to", root / "backup", "--init")
    used.run("backup", "check", "--from", root / "backup")
    used.run("delete", used.sessions["deleted"], "--yes")
    del used.recordings["deleted"]
    used.run("backup", "--to", root / "backup")
    used.run("scrub")


def _export_keys(used):
    (used.root / "keys").unlink(missing_ok=True)
    phrase = "--export-passphrase-file", used.root / "passphrase"
    used.run("keys", "export", "--out", used.root / "keys", *phrase)
    used.run("keys", "check", "--from", used.root / "keys", *phrase)


def _record_sessions(used):
    home, rng = used.home, random.Random(0)
    used.record("moved", rng.randbytes(3000))
    (used.root / "tier").mkdir()
    home.write_settings({"store_chunks_to": str(used.root / "tier")})
    trio.run(_move_chunks, home)
    position = _Position(last=f"0:{used.sessions['moved']}")
    home.tier_position.write_text(json.dumps(asdict(position)))  # the offloader stores it only for many sessions
    save_location(home, ReplicaLocation(""))
    used.run("keys", "rotate")
    used.record("deleted", rng.randbytes(3000))
    issuer = certify("Test Root", None, CA)
    (roots := used.root / "roots.pem").write_bytes(issuer.pem)
    used.record("held", picture("160x120", 5, 1))
    with serving(certify("Test TSA", issuer, TIME_STAMPING)) as authority:
        home.write_settings({"timestamp_authorities": authority.url, "timestamp_roots": str(roots)})
        used.run("timestamps", "--on", used.sessions["held"])
    used.run("timestamps", "--off")
    used.run("label", used.sessions["held"], "invoice")
    used.run("note", used.sessions["held"], "paid twice")
    used.run("search", "--on")
    used.run("search", "--index")
    used.run("hold", used.sessions["held"], "--reason", "audit")


async def _move_chunks(home):
    secrets = unlock(home, None)
    async with open_for_writing(home, home.config(), secrets) as opened:
        settings = replace(offload_settings(home), local_limit_gb=0)
        assert await ChunkOffloader(settings, secrets.identity_seed, opened.store, opened.chunks).run_once()


def _use_web(used):
    accounts, known, phrase = used.accounts, used.credentials, PASSPHRASE.encode()
    known["totp"] = accounts.add("ann", "auditor", phrase)
    accounts.set_local_account("ann")
    known["login"] = accounts.sign_in("ann", phrase, used.totp_code(0))
    known["used recovery code"] = accounts.new_recovery_codes("ann")[0]
    known["ended login"] = accounts.sign_in("ann", phrase, known["used recovery code"])
    accounts.sign_out(known["ended login"])
    known["link"], known["used link"] = accounts.create_link("observer"), accounts.create_link("operator")
    accounts.sign_out(accounts.redeem_link(known["used link"]))
    known["token"] = accounts.issue_token("dashboard", frozenset({Scope.READ_SESSIONS}))
    known["revoked token"] = accounts.issue_token("former", frozenset(Scope))
    used.run("web", "token", "revoke", "former")
    known["revoked proof link"] = accounts.link_proof(used.sessions["held"])
    accounts.unlink_proof(used.sessions["held"])
    known["proof link"] = accounts.link_proof(used.sessions["held"])
    save_policy(used.home, defaultdict(str, {"name": "strict", "may mouse": "on", "deny": "secret*", "longest": "1h"}))


def _admit_guests(used):
    home, known = used.home, used.credentials
    turn_on(home)
    for name in ("laptop", "revoked", "suspended"):
        known[f"{name} device"] = add_device(home, DeviceRequest(name=name, password=PASSPHRASE))
    used.run("access", "revoke", "revoked")
    set_mark(home.access_confirmed / known["suspended device"].device.id, is_set=False)
    used.run("machines", "add", "office", known["laptop device"].link.text())
    used.run("name", GUEST.hex(), "Grace")
    host, now = unlock(home, None).identity.public, wall_ms()
    for days, name in enumerate(("revoked grant", "grant"), 10):
        terms = GuestAgreement(NO_NETWORK, host, GUEST, bytes(32), bytes(32), min(Role), GUEST, now + days * DAY_MS)
        Agreements(home.agreements).save(SignedAgreement(terms, bytes(64), bytes(64)), now)
        known[name] = terms.name
    used.run("grants", "--revoke", "1")


def crash_recorder(used):
    os.mkfifo(pipe := used.root / "pipe")
    recorder, content = start_command(used.home, "record", "--input", pipe), random.Random(1).randbytes(3000)
    with pipe.open("wb", buffering=0) as source:
        source.write(content)
        journals = used.home.journals.path
        wait_blocking("journal", lambda: any(file.stat().st_size > 3000 for file in journals.glob("*/*.journal")))
        os.kill(recorder.pid, signal.SIGKILL)
        recorder.wait()
    pipe.unlink()


def enter_bucket_keys(home):
    home.backup_keys.touch(0o600)
    home.backup_keys.write_bytes(read_bucket(BUCKET)[1])
    home.write_settings({"backup_keys_file": str(home.backup_keys)})


def use_rare_features(used):
    home = used.home
    used.run("keys", "seal-tpm")
    write_sealed(home, bytes(range(32)), PASSPHRASE.encode())
    save_check(home.backups, str(used.root / "backup"), "a check has failed")
    enter_bucket_keys(home)
    home.torrc.write_text("ConnectionPadding 1\n")
    home.rejected_settings.write_bytes(home.settings.read_bytes())
    home.log.write_text("info node.stopped\n")
    explain(ValueError("an example"), [home.path])


def interrupt_store_move(used):
    store_location._note(used.home, store_location.StoreMove("mongodb://127.0.0.1:1/lucid", "", bytes(16)))


def _use_payouts(home):
    """A real payday takes minutes, so these files hold the golden vectors."""
    batch = BatchFile(vectors.NETWORK, PayrollBatch(1, bytes(32), 0, 0, 0, bytes(32), 0, 0, 0, 0, ()), ())
    (calculated, taken), page = vectors.payrolls(), vectors.cashbook_page()
    records = {
        f"{calculated.month}.payroll": calculated,
        f"{taken.month}.taken": taken,
        f"cashbook/0/{page.month}.page": page,
        "received": vectors.RECEIVED,
        "stages": AppliedStages(0, 0),
        **dict.fromkeys(("1.batch", "inbox/1.batch", "signed/1.batch"), batch),
    }
    for name, record in records.items():
        (home.payrolls / name).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        (home.payrolls / name).write_bytes(pack(record))
    store_request(home.payout_requests, sign_address(b"k" * 32, vectors.NETWORK, 0, vectors.RICH, 1))
    note_problem(home.payrolls, 0, "the treasury has no energy")
    store_due(home.payrolls, [DuePeriod(period=0, payments=1, usdt=5, on_hold=False, checked=wall_ms())])
    view = {
        "treasury": format_address(vectors.RICH),
        "accounts": [],
        "elected": [],
        "compliance": format_address(vectors.RICH),
        "tron": None,
        "problem": None,
    }
    store_view(home, view)
    note_passed(home, UPGRADE, PassedFile(file="a", group="network", signers=[], missing=[], noted=0, expires=0))
    store_owners(home.payrolls, {"own": ["11" * 20], "nodes": {"22" * 20: ["33" * 32]}, "pools": {}})


def _create_network(used, name, *options):
    used.home.write_settings({"listen": "127.0.0.1:1"})  # the address in the file, which its only member never dials
    used.run(
        "network", "create", name, "--mode", "devnet", "--transport", "loopback", "--out", used.root / name, *options
    )
    used.home.write_settings({"listen": "127.0.0.1:0"})


def interrupt_network_move(used):
    _create_network(used, "club", "--no-join")
    _store_request(used.home, FetchedNetwork(*load(used.root / "club")))


def use_network(used):
    home = used.home
    shutil.rmtree(home.payrolls)  # the move would only set them aside, unread
    _create_network(used, "former")
    used.run("network", "join", used.root / "former")
    used.run("network", "move", "--standalone", "--force", "--yes")
    _create_network(used, "club")
    used.run("network", "join", used.root / "club", "--yes")
    with running_daemon(home) as daemon:
        run_command(home, "leave", "--no-wait")
    assert daemon.status, daemon.outcome.text
    for file in (home.contacts, home.invited):
        write_contacts(file, (MemberContact(GUEST),))
    write_trusted_block(home, bytes(32), TrustedBlock(1, 1, bytes(32)))
    home.provisional.touch()
    _use_payouts(home)
    _export_keys(used)
    used.run("backup", "--to", used.root / "backup")
