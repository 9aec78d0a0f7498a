"""The system tests that `./lucid test` runs, whatever they cost."""

from typing import Final

FEATURES: Final = {
    "recording X11": ("system/test_record.py::test_desktop_is_recorded_until_sigterm_and_plays_back",),
    "recording wlroots": ("system/test_wayland.py",),
    "recording through the portal": (
        "system/test_record_portal.py::test_stop_button_seals_a_paused_recording_whose_trail_names_its_blind_spots",
    ),
    "sound": ("system/test_lips.py",),
    "audit trail": ("system/test_capture.py::test_keys_are_counted_by_class_and_text_is_not_stored",),
    "crash recovery": ("system/test_crash.py::test_killed_recorder_leaves_valid_session",),
    "timestamps": ("system/test_timestamps.py::test_tokens_are_exported_backed_up_and_deleted_with_their_session",),
    "sharing by link": ("system/test_link.py::test_two_new_installations_share_a_desktop_and_both_keep_evidence",),
    "sharing by invitation": (
        "system/test_desk.py::test_shared_session_enforces_rights_and_records_guest_signature[chromium]",
    ),
    "standing access": ("system/test_again.py::test_revoking_grant_ends_running_connect[guest]",),
    "unattended access": ("system/test_access.py::test_saved_machine_is_reached_with_a_node_key_and_a_client_key",),
    "policies": ("system/test_shield.py::test_application_allowlist_redacts_everything_else",),
    "indicator": ("system/test_indicator.py::test_grant_requires_deliberate_click",),
    "RDP": ("system/test_rdp_keyboard.py",),
    "auditor's page": ("page/test_playback.py::test_page_plays_a_recording_with_its_audit_trail[chromium]",),
    "excerpts": ("system/test_excerpt_in_player.py",),
    "web UI and API": ("system/test_page.py",),
    "search": (
        "system/test_manual.py::test_manual_commands_run_and_print_documented_output[docs/reference/search.md]",
    ),
    "administrative log": ("node/admin_log/test_commands.py::test_commands_are_logged_with_their_outcome",),
    "alerts": (
        "system/test_manual.py::test_manual_commands_run_and_print_documented_output[docs/reference/alerts.md]",
    ),
    "keys and pairing": ("system/test_pairing.py",),
    "backups": ("released/test_stored.py::test_released_backup_is_continued_and_survives_key_rotation[c0da4dcd]",),
    "upkeep": ("system/test_upkeep.py",),
    "released data": ("released/test_stored.py::test_released_sessions_bundles_and_keys_open[c0da4dcd]",),
    "joining": ("system/test_invitations.py::test_members_invite_and_find_each_other_without_the_founder",),
    "replication and deletion": ("system/test_deleting.py",),
    "consensus and anchors": ("system/test_anchors.py",),
    "checkpoints": ("system/test_checkpoints.py",),
    "self-repair": ("system/test_self_repair.py::test_member_repairs_its_chain_database_and_store",),
    "onion services": ("system/test_onion.py",),
    "payouts": ("system/test_payout_requests.py",),
    "service": ("system/test_service.py::test_node_with_own_tor_runs_in_sandboxed_unit",),
    "Python API and simulator": ("system/test_python.py",),
}
"""The system tests of the default run: at least one for each feature. An entry is a file or a test below tests/."""
FEATURE_TESTS: Final = tuple(f"tests/{entry}" for entries in FEATURES.values() for entry in entries)
FEATURE_FILES: Final = frozenset(test.partition("::")[0] for test in FEATURE_TESTS)


def is_feature_test(test_id: str) -> bool:
    """Return whether the table names the test with this pytest node ID, its function or its file."""
    return not {test_id, test_id.partition("[")[0], test_id.partition("::")[0]}.isdisjoint(FEATURE_TESTS)
