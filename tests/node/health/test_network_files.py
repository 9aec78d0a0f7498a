"""Damage to the files of the network, the wallet and the payouts is named, can be remedied, and permits nothing."""

import re
import shlex
import subprocess
from dataclasses import replace
from unittest.mock import Mock

import pytest

from node.appliance.installed_versions import Versions
from node.cli import main
from node.daemon.features.network_features import ContactsFeature
from node.exits import USAGE, CommandError
from node.files.failures import load_failures
from node.files.state_file import DamagedFileError
from node.health.check_home import check_state_files
from node.health.status import status_of
from node.home.data_directory import Home
from node.joining.enrolment import needs_move
from node.network_spec.membership import former_network_file, former_network_ids, former_networks, joined_network
from node.payouts.address_requests.request_files import load_request, request_file, store_request
from node.payouts.address_requests.request_slots import sign_address
from node.payouts.batches.batch import BatchFile, PayrollBatch
from node.payouts.batches.batch_files import find_rivals
from node.payouts.batches.send_problems import note_problem
from node.proofs.vault_check import vault_and_keys
from node.transport.setup import onion_keys
from node.updates.preferences import UPDATE_PREFERENCES, load_preferences, request_update
from node.updates.status import update_status
from node.wallet.passphrases import public_node_id

PAYOUT_FILES = "1.payroll 1.taken 1-2.batch inbox/1.batch signed/1.batch requests/a.wish cashbook/a/1.page"
REMOVABLE = [
    *("since", "node-id", "eras/seed", "contacts", "contacts.invited", "traffic", "updates", f"names/{'a' * 64}"),
    *("onion", "rpc.onion", "web.onion", "payrolls/due", "payrolls/members", "payrolls/received", "payrolls/stages"),
    *("payrolls/treasury", "payrolls/passed/upgrade"),
    *(f"payrolls/{name}" for name in PAYOUT_FILES.split()),
]


@pytest.fixture
def home(tmp_path):
    home = Home(tmp_path / "a home")
    assert main(["--home", str(home.path), "init", "--insecure-plaintext-keys"]) == 0
    return home


@pytest.fixture
def network_file(home, tmp_path):
    options = ["--mode", "devnet", "--transport", "loopback", "--bootstrap", "/ip4/127.0.0.1/tcp/21098"]
    assert main(["--home", str(home.path), "network", "create", "club", *options, "--out", str(tmp_path / "club")]) == 0
    return tmp_path / "club"


def damage(file, data=b"\xff\0"):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(data)


def run_remedy(message, source=""):
    command = re.search("`(.*?)`", message)[1].replace("FILE", shlex.quote(str(source)))
    subprocess.run(["sh", "-c", command], check=True)


def repair(home, file, source=""):
    (finding,) = check_state_files(home)
    assert finding.message.startswith(f"{file} ")
    run_remedy(finding.message, source)
    assert not list(check_state_files(home))


@pytest.mark.parametrize("data", [b"", b"\xff\0"])
def test_each_file_is_named_while_status_works(home, data):
    node = public_node_id(home)
    for name in REMOVABLE:
        damage(home.path / name, data)
        assert (status_of(home)["running"], public_node_id(home)) == (False, node)
        repair(home, home.path / name)


def test_a_lost_version_or_settings_file_has_a_remedy(home):
    for lose in (home.version.unlink, lambda: damage(home.version)):
        lose()
        with pytest.raises(CommandError, match="version is") as raised:
            home.check()
        run_remedy(str(raised.value))
        home.check()
    home.settings.unlink()
    repair(home, home.settings)


def test_a_lost_network_file_is_replaced_by_a_copy(home, network_file):
    terms = joined_network(home)
    for file in (home.network, home.next_network):
        damage(file)
        repair(home, file, network_file)
    home.next_network.unlink()
    home.network.unlink()
    damage(home.chain / "data.mdb")
    repair(home, home.network, network_file)
    damage(former := former_network_file(home.former_networks, terms.network))
    assert (former_networks(home.former_networks), former_network_ids(home.former_networks)) == ([], [terms.network])
    repair(home, former, network_file)
    assert former_networks(home.former_networks) == [terms]


@pytest.mark.parametrize(("name", "read"), [("network", joined_network), ("onion", onion_keys)])
def test_damage_that_stops_the_daemon_is_a_configuration_error(home, name, read):
    damage(home.path / name)
    with pytest.raises(DamagedFileError) as raised:
        read(home)
    assert raised.value.code == USAGE


@pytest.mark.usefixtures("network_file")
def test_damaged_contacts_do_not_show_that_a_founder_is_alone(home):
    damage(home.contacts)
    with pytest.raises(DamagedFileError):
        needs_move(home, joined_network(home))


def test_doctor_decrypts_the_voting_keys(home):
    damage(home.eras / "seed", bytes(100))
    assert any(f"{home.eras}/seed is damaged" in finding.message for finding in vault_and_keys(None, home))


def test_damage_does_not_lift_a_pin(home, tmp_path):
    damage(home.updates)
    for use in (load_preferences, request_update):
        with pytest.raises(DamagedFileError):
            use(home.updates)
    assert str(home.updates) in update_status(home, Versions(tmp_path / "versions"))["trouble"]
    request_update(home.updates, "1.0")
    assert load_preferences(home.updates).pinned == "1.0"


def test_a_changed_address_request_is_not_mistaken_for_none(tmp_path):
    network, recipient = b"n" * 32, b"r" * 20
    store_request(tmp_path, request := sign_address(b"k" * 32, network, 0, recipient, 1))
    assert load_request(tmp_path, network, 0, request.account) == request
    file = request_file(tmp_path, request.account)
    damage(file, file.read_bytes().replace(recipient, b"x" * 20))
    with pytest.raises(DamagedFileError):
        load_request(tmp_path, network, 0, request.account)


def test_a_payout_problem_that_cannot_be_stored_is_reported(home):
    (home.payrolls / "1.problem").mkdir(parents=True)
    note_problem(home.payrolls, 1, "no energy")
    note_problem(home.payrolls, 2, "")
    assert list(load_failures(home.path)) == ["payout-problem.1"]
    (home.payrolls / "1.problem").rmdir()
    note_problem(home.payrolls, 1, "")
    assert load_failures(home.path) == {}


def test_journals_that_cannot_be_listed_are_not_absent(home):
    assert home.journals.directories() == []
    home.journals.path.touch()
    with pytest.raises(NotADirectoryError):
        home.journals.directories()


def test_a_damaged_record_of_a_signature_stops_further_signing(home):
    batch = BatchFile(bytes(32), PayrollBatch(1, bytes(32), 0, 0, 0, bytes(32), 0, 0, 0, 0, ()), ())
    damage(home.inbox / "1.batch")
    assert find_rivals(home, batch) == []
    damage(home.signed_batches / "1.batch")
    with pytest.raises(DamagedFileError):
        find_rivals(home, batch)


def test_status_names_a_damaged_network_file_and_shows_the_rest(home, capsys):
    damage(home.network)
    assert main(["--home", str(home.path), "status"]) == USAGE
    output = capsys.readouterr().out
    for line in ("network    unknown", "sessions   0", f"damage     {home.network} is damaged"):
        assert line in output
    assert main(["--home", str(home.path), "report"]) == USAGE


def test_unsaved_contacts_are_logged_once_and_reported(home):
    context = Mock(opened=Mock(home=home))
    feature = ContactsFeature(context)
    home.contacts.mkdir()
    for _ in range(2):
        feature._save(())
    assert [call.args for call in context.log.warning.call_args_list] == [("contacts.unsaved",)]
    assert [file.name for file in home.failures.iterdir()] == ["contacts"]


def test_endless_update_preferences_are_not_read_to_the_end(home):
    request_update(home.updates, "1" * 40)
    assert load_preferences(home.updates).pinned == "1" * 40
    damage(home.updates, home.updates.read_bytes().ljust(1001))
    assert replace(UPDATE_PREFERENCES, parse=len).read(home.updates) == 1000
    with pytest.raises(DamagedFileError):
        load_preferences(home.updates)
