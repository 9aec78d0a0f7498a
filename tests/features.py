"""The tests that `./lucid test` runs whatever they cost. They must need nothing but Python packages."""

from typing import Final

FEATURES: Final = {
    "A whole journey": ("system/test_demonstration.py::test_journey_needs_neither_tor_nor_an_x_server",),
    "Recording pipeline": ("pipeline/test_seal.py", "pipeline/test_generated_screen.py"),
    "Kademlia DHT": ("node/overlay/test_dht.py",),
    "Gossip": ("node/overlay/test_gossip.py",),
    "CRDT": ("node/store/test_index.py", "system/test_pairing.py"),
    "PoOT consensus": ("consensus/test_finality.py", "node/overlay/test_agreement.py"),
    "Tor": ("node/tor/test_wire.py", "node/tor/test_onion.py"),
    "Chain clients": ("node/chain/test_evm.py", "node/tron/test_outbox.py"),
    "Simulator": ("netsim/test_cli.py",),
    "Backups": ("released/test_stored.py::test_released_backup_is_continued_and_survives_key_rotation[c0da4dcd]",),
    "Released data": ("released/test_stored.py::test_released_sessions_bundles_and_keys_open[c0da4dcd]",),
    "Joining": ("system/test_invitations.py::test_members_invite_and_find_each_other_without_the_founder",),
}
"""At least one for each part in the README's table. An entry is a file or a test below tests/."""
FEATURE_TESTS: Final = tuple(f"tests/{entry}" for entries in FEATURES.values() for entry in entries)
FEATURE_FILES: Final = frozenset(test.partition("::")[0] for test in FEATURE_TESTS)


def is_feature_test(test_id: str) -> bool:
    """Return whether the table names the test with this pytest node ID, its function or its file."""
    return not {test_id, test_id.partition("[")[0], test_id.partition("::")[0]}.isdisjoint(FEATURE_TESTS)
