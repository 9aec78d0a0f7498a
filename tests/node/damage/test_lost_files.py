"""The losses that the sweep cannot stage: files of earlier releases, and files that were created again."""

import shutil

import pytest

from node.admin_log.entries import SUCCEEDED, AdminEvent
from node.admin_log.writer import AdminLog
from node.alerts.state import HealthState, store_health_state
from node.exits import UsageError
from node.health.lost_files import find_losses, remember_files
from node.home.data_directory import Home
from node.moving.switching import next_network
from node.sharing.policies.policy_file import enclose_saved_policies, parse_policy
from node.transport.setup import onion_seed

pytestmark = pytest.mark.component
RELEASED_POLICY = (
    b"# A policy for a shared desktop. Use it with `lucid-node share --policy FILE`; "
    b"check it with `lucid-node policy check FILE`.\n"
    b'[rights]\nmay = ["mouse"]\nbegin = []\n\n[files]\ndeny = "secret*"\n'
)


def test_released_policy_is_refused_if_it_ends_within_a_line():
    for length in range(1, len(RELEASED_POLICY)):
        if b"\n" not in RELEASED_POLICY[length - 1 : length + 1]:
            with pytest.raises(UsageError):
                parse_policy(RELEASED_POLICY[:length], "")


def test_enclosed_policy_keeps_its_meaning_and_shows_every_truncation(tmp_path):
    (tmp_path / "policies").mkdir()
    file = tmp_path / "policies" / "strict.policy"
    file.write_bytes(RELEASED_POLICY)
    for _ in range(2):
        enclose_saved_policies(file.parent)
    data = file.read_bytes()
    assert parse_policy(data, "") == parse_policy(RELEASED_POLICY, "")
    for length in range(1, len(data) - 1):
        with pytest.raises(UsageError):
            parse_policy(data[:length], "")


def test_empty_request_means_standalone_use_unless_a_network_was_requested(tmp_path):
    home = Home(tmp_path)
    home.next_network.touch()
    assert next_network(home) is None
    home.former_networks.mkdir()
    home.next_is_network.touch()
    with pytest.raises(UsageError, match="is damaged"):
        next_network(home)


def test_loss_is_reported_after_the_file_was_created_again(tmp_path):
    home = Home(tmp_path)

    def use(action, before):
        AdminLog(home.admin_log).append(AdminEvent("node", "node", action, SUCCEEDED, {}))
        onion_seed(home.web_onion)
        figures = remember_files(home, before)
        store_health_state(home, HealthState(figures=figures))
        return figures

    figures = use("label", use("hold", {}))
    assert not [*find_losses(home)]
    shutil.rmtree(home.admin_log)
    home.web_onion.unlink()
    use("delete", figures)
    assert [loss.split()[0] for loss in find_losses(home)] == [str(home.admin_log), str(home.web_onion)]


def test_outdated_payrolls_show_that_the_applied_stages_are_lost(tmp_path):
    (tmp_path / "payrolls" / "outdated").mkdir(parents=True)
    (loss,) = find_losses(Home(tmp_path))
    assert "payrolls/stages is missing" in loss
