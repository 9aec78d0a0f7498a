"""Every kind of state file in a data directory and every check for lost files, for `doctor` and the health monitor."""

from typing import Final

from node.access.desktops.login_desktop import PORTAL_CONSENT
from node.access.devices import ACCESS_RECORD, LOST_ACCESS_RECORD
from node.accounts.account_names import ACCOUNT_OWNERS
from node.admin_log.files import PERMANENT_LOG
from node.alerts import ALERT
from node.alerts.desktop import SHOWN_ALERTS
from node.alerts.passed_files import PASSED_FILE
from node.alerts.state import HEALTH_STATE
from node.backup.checks.read_back import READ_TIMES
from node.backup.checks.results import LAST_CHECK
from node.backup.losses import LOST_BACKUP_STATE
from node.backup_destinations.cache import CACHED_SNAPSHOT, WRITTEN_SNAPSHOTS
from node.backup_destinations.destination import DESTINATION_NOTE
from node.backup_destinations.outcomes import BACKUP_STATUS, DESTINATION_STATUS, FAILED_CHECKS
from node.backup_destinations.registry import DESTINATION_ACCESS, DESTINATION_IDS, NAMED_DESTINATIONS, RECEIPT
from node.files.failures import FAILURE
from node.files.state_file import StateFile
from node.home.data_directory import KEYS_SINCE
from node.home.peer_names import PEER_NAME
from node.home.replica_location import REPLICA_LOCATION
from node.home.settings_file import LOST_SETTINGS
from node.home.trial_restore import UNANSWERED_RESTORE
from node.jobs.directory import JOB, JOB_ERROR
from node.joining.sync.trusted_block import TRUSTED_BLOCK
from node.net.contacts import CONTACTS, INVITED_CONTACTS
from node.net.traffic import TRAFFIC
from node.network_spec.membership import FORMER_NETWORK, LOST_NETWORK, NETWORK, NEXT_NETWORK, SOURCE_NETWORK
from node.payouts.address_requests.request_files import ADDRESS_REQUEST
from node.payouts.batches.inbox import LOST_SIGNED_BATCHES, RECEIVED_BATCH, SIGNED_BATCH, UNFINISHED_BATCH
from node.payouts.batches.send_problems import SEND_PROBLEM
from node.payouts.books.cashbook import CASHBOOK_PAGE
from node.payouts.books.received import PAYMENTS_SEEN
from node.payouts.multisig.treasury_view import STORED_VIEW
from node.payouts.payrolls.due_file import DUE_PERIODS
from node.payouts.payrolls.payroll_replacement import PAYROLL, TAKEN_PAYROLL
from node.payouts.stages.stage_change import APPLIED_STAGES, LOST_APPLIED_STAGES
from node.search.index_files import SEARCH_REVISION
from node.sessions.archive.links import ARCHIVE, ROUND, SOURCE
from node.sessions.keys.key_restore_test import KEY_TEST
from node.sessions.losses import LOST_JOURNALS, LOST_TIMESTAMPS
from node.sessions.storage.offload import OFFLOAD_POSITION
from node.sessions.storage.store_location import STORE_MOVE
from node.sessions.storage.tier_marker import TIER_INSTANCE, TIER_MARKER
from node.sharing.guest.machines import MACHINES
from node.sharing.policies.policy_file import SAVED_POLICY
from node.sharing.reconnecting.agreements import GRANT
from node.store.repair_history import REPAIRS
from node.transport.setup import EXTRA_TORRC, ONION_KEYS, ONION_SEED, PERMANENT_ONIONS
from node.updates.preferences import UPDATE_PREFERENCES
from node.upkeep.state import UPKEEP_STATE
from node.wallet.eras import PERMANENT_VOTING_KEYS, VOTING_KEYS
from node.wallet.keyring import KEYRING_PASSPHRASE
from node.wallet.passphrases import NODE_ID
from node.wallet.tpm import TPM_PASSPHRASE
from node.wallet.web_credentials import LOST_LAUNCHER_ACCOUNT, WEB_CREDENTIALS

STATE_FILES: Final[tuple[StateFile[object], ...]] = (
    ACCESS_RECORD,
    ADDRESS_REQUEST,
    ALERT,
    APPLIED_STAGES,
    BACKUP_STATUS,
    CACHED_SNAPSHOT,
    CASHBOOK_PAGE,
    CONTACTS,
    DESTINATION_ACCESS,
    DESTINATION_IDS,
    NAMED_DESTINATIONS,
    DESTINATION_STATUS,
    DESTINATION_NOTE,
    LAST_CHECK,
    READ_TIMES,
    DUE_PERIODS,
    ACCOUNT_OWNERS,
    EXTRA_TORRC,
    FAILED_CHECKS,
    FAILURE,
    FORMER_NETWORK,
    GRANT,
    HEALTH_STATE,
    INVITED_CONTACTS,
    JOB,
    JOB_ERROR,
    KEYS_SINCE,
    MACHINES,
    KEY_TEST,
    NETWORK,
    NEXT_NETWORK,
    NODE_ID,
    OFFLOAD_POSITION,
    ONION_KEYS,
    ONION_SEED,
    PASSED_FILE,
    PAYMENTS_SEEN,
    PAYROLL,
    PEER_NAME,
    PORTAL_CONSENT,
    RECEIPT,
    RECEIVED_BATCH,
    REPLICA_LOCATION,
    REPAIRS,
    SEARCH_REVISION,
    SAVED_POLICY,
    SEND_PROBLEM,
    SHOWN_ALERTS,
    SIGNED_BATCH,
    STORE_MOVE,
    STORED_VIEW,
    TAKEN_PAYROLL,
    TIER_INSTANCE,
    TIER_MARKER,
    TPM_PASSPHRASE,
    KEYRING_PASSPHRASE,
    TRAFFIC,
    TRUSTED_BLOCK,
    UNFINISHED_BATCH,
    UPDATE_PREFERENCES,
    UPKEEP_STATE,
    VOTING_KEYS,
    *WEB_CREDENTIALS.values(),
    WRITTEN_SNAPSHOTS,
    UNANSWERED_RESTORE,
    ARCHIVE,
    SOURCE,
    ROUND,
    SOURCE_NETWORK,
)
PERMANENT_FILES: Final = (PERMANENT_LOG, PERMANENT_VOTING_KEYS, *PERMANENT_ONIONS)
LOSS_CHECKS: Final = (
    LOST_SETTINGS,
    LOST_NETWORK,
    LOST_ACCESS_RECORD,
    LOST_LAUNCHER_ACCOUNT,
    LOST_JOURNALS,
    LOST_TIMESTAMPS,
    LOST_SIGNED_BATCHES,
    LOST_APPLIED_STAGES,
    LOST_BACKUP_STATE,
)
"""In the order in which losses are reported."""
