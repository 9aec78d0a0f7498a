"""The exceptions to the sweep's rules, each with its reason. The patterns are those of `Case.matches`."""

NOT_SWEPT = {
    "chain": "the chain has its own recovery",
    "store/repairs": "it exists only after a repair; tests/node/daemon damages it",
    "replicas": "other nodes' chunks are checked and repaired by the network",
    "control": "a socket, which each daemon creates anew",
    "onion.socket": "a socket, which each daemon creates anew",
    "restoring": "it exists only until the directory is a data directory; tests/node/backup interrupts restores",
    "backups/trial-undecided": "only an unanswered restore has it; tests/node/backup/test_trial.py damages it",
    **dict.fromkeys(
        [
            "archive",
            "archive/from/*",
            "archive/rounds/*",
            "archive/to/*",
            "networks.others",
            "networks.others/*/network",
        ],
        "it needs a second node; tests/node/archive/test_delivery.py damages it",
    ),
    "importing": "it has files only during an import; tests/node/test_import.py kills one",
    "tor": "tor's own data directory",
    "tor-commands": "tor's own data directory",
}
"""The entries of node/sessions/parts.py that the used data directory need not have."""


def _removed(kinds):
    return " ".join(f"{kind}:removed" for kind in kinds.split())


UNREPORTED = {
    "store/crash": "only a stack that a crash has left in it has a meaning",
    "*lock:removed,changed store/lock.mdb:removed,changed store/owner:removed,changed": (
        "a lock, whose content does not matter"
    ),
    "ballast:removed,changed admin-log/.reserve:removed,changed": "reserved space, whose content does not matter",
    "access.local/*:garbled web/codes*:garbled leaving:garbled network.provisional:garbled networks/next:garbled": (
        "only its name is read"
    ),
    "log:removed,changed crash.txt:removed,changed config.toml.rejected:removed,changed": (
        "written for the owner, and never read"
    ),
    "thumbnails/*:removed,changed": "made again when it is shown",
    "search/revision:changed moved/instance:changed": "any value is valid, and only compared with an earlier one",
    "backups/copies/N/objects-N:changed backups/written-N:changed": "a list in which a damaged line matches nothing",
    "onion:garbled": "any 32 bytes are a valid key, and this key rotates",
    "version:truncated": "only the line feed is lost",
    "config.toml:truncated torrc:emptied,truncated": "valid text, which the owner may have shortened",
    "names/N:truncated payrolls/N.problem:emptied,truncated portal/*:emptied,truncated": "free text",
    "journals/N/*:removed,truncated": "a crash leaves the same, and `recover` signs the session as interrupted",
    _removed("search/* history traffic since node-id contacts* alerts/watched moved/[dip]* replicas.location"): (
        "written again when it is needed"
    ),
    _removed("upkeep"): "every job runs once more",
    _removed("sync/ sync/final"): "written again for a later final block; until then, several peers are compared",
    _removed("access.local/* agreements/* web/* portal/* policies/* machines names/* vault.* torrc updates"): (
        "the same as after the owner has revoked or removed it"
    ),
    _removed("alerts/* failures/* jobs/* journals/ moving leaving network.provisional network*next"): (
        "the same as after its work has ended"
    ),
    _removed("timestamps/pending/* payrolls/inbox/* payrolls/N.batch payrolls/N.problem backups/failed-checks"): (
        "the same as when nothing is waiting"
    ),
    _removed("backups/copies/* payrolls/cashbook/* payrolls/received payrolls/due* payrolls/N.payroll"): (
        "fetched or calculated again when it is needed"
    ),
    _removed("payrolls/treasury"): "written again at the daemon's next check; until then, its roles count as unknown",
    _removed("payrolls/passed/ payrolls/passed/*"): "the same as after that file has been carried out",
    _removed("payrolls/members"): "written again from the chain; only former members are then shown without a name",
    _removed("backups/ backups/named-destinations backups/receipts/* backups/written-N drill"): (
        "the same as after a restore or an upgrade; `doctor` asks for the backup or the test that is then due"
    ),
    "payrolls/stages:removed": "reported only if a stage has outdated files; otherwise it is applied again",
    _removed("backups/access networks/* payrolls/ payrolls/N.taken payrolls/requests/* payrolls/signed/"): (
        "only some nodes have it, and no other file refers to it"
    ),
}
"""Damage that `doctor` need not name. All other rules apply."""
