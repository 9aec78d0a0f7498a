"""Finds the functions that write, copy or rename a file without pipeline/durable.py."""

import ast
import re

METHODS = {"write_text", "write_bytes", "symlink_to", "hardlink_to", "extractall"}
FUNCTIONS = re.compile(r"os\.(rename|replace|link|symlink|O_CREAT)|shutil\.(copy|copy2|copyfile|copytree|move)")
OPENERS = {"open", "open_file", "ZipFile"}
WRITING_MODE = re.compile(r"([wax]b?\+?b?|rb?\+b?)(:\w*)?")

EXCUSED = {
    "it is the mechanism": ("pipeline/durable.py:*",),
    "its module syncs the result, in an order or in batches of its own": (
        "node/admin_log/writer.py:_append_line",
        "node/alerts/channels.py:send",
        "node/appliance/cloud_init.py:seed_partition",
        "node/appliance/cloud_init.py:write_seed",
        "node/appliance/installed_versions.py:point",
        "node/backup/restores/restore.py:_write_small_file",
        "node/backup_destinations/cache.py:claim",
        "node/backup_destinations/directory.py:_set_aside",
        "node/sessions/recording/spool.py:append_to_spool",
        "node/sessions/storage/replica_move.py:_write_verified",
        "node/sessions/storage/store_location.py:_set_aside",
        "node/sharing/guest/connect.py:_saving",
        "node/store/chunks/files.py:_publish",
        "node/store/chunks/files.py:_write_temporary",
        "node/store/chunks/tiers.py:_mark_gone",
        "node/store/chunks/replicas.py:_write_synced",
        "node/store/chunks/replicas.py:append",
        "node/store/chunks/replicas.py:finish",
        "node/store/chunks/tiers.py:move",
        "node/store/chunks/tiers.py:restore_note",
        "node/store/compaction.py:install_successor",
        "node/store/lmdb.py:_copy",
        "node/store/redo.py:_create",
        "node/store/redo.py:_rewrite",
        "node/store/salvage.py:replace_database",
        "node/wallet/eras.py:_erase",
        "node/wallet/eras.py:write",
        "node/web/accounts.py:_mark_code",
        "pipeline/sealing/journal.py:create",
    ),
    "it fills a temporary directory, from which the result is synced or packed": (
        "node/appliance/oci.py:*",
        "node/appliance/venv.py:*",
        "node/updates/debian.py:_add_documents",
        "node/updates/debian.py:package",
    ),
    "only running processes use the file": (
        "netsim/__main__.py:_writable",
        "node/admin_log/writer.py:_locked",
        "node/files/file_lock.py:open_lock",
        "node/health/online/recording.py:record_and_verify",
        "node/home/layout.py:remove",
        "node/home/layout.py:touch",
        "node/search/index_files.py:write_summary",
        "node/search/indexer.py:_lock",
        "node/sessions/recording/pause_control.py:*",
        "node/sessions/storage/tier_marker.py:claim",
        "node/sharing/host/rdp_host.py:*",
        "node/sharing/host/takeover.py:take_over_display",
        "node/tor/process.py:_prepare",
        "node/virtual_desktops/sandbox/abstract_sockets.py:_enter_own_network",
        "node/virtual_desktops/sandbox/budget.py:_write",
        "node/virtual_desktops/sandbox/display_socket.py:*",
        "node/virtual_desktops/sandbox/enclosure.py:show_display",
        "node/virtual_desktops/sandbox/entry.py:_take_budget",
        "node/virtual_desktops/sandbox/mounts.py:*",
        "node/virtual_desktops/sound_server.py:*",
        "node/virtual_desktops/x_server.py:*",
        "node/wallet/tpm.py:unseal",
    ),
    "the independent checker imports nothing of Lucid": ("pipeline/proofs/lucid_check.py:write_streams",),
    "it only reserves space": (
        "node/access/visiting/reserve.py:_resize",
        "node/admin_log/writer.py:_renew_reserve",
        "node/store/disk_full.py:create_ballast",
    ),
    "it writes diagnostics": (
        "node/runtime/detaching.py:detach",
        "node/runtime/entrypoint.py:_save_traceback",
        "node/store/damage_reports.py:recording_crashes",
        "node/tor/process.py:ensure_running",
        "node/web/setup/background.py:start",
    ),
    "what a cut loses is noticed, and is fetched or done again": (
        "node/joining/sync/download.py:_fetch_headers",
        "node/joining/sync/download.py:download",
        "node/joining/sync/install.py:_keep_as_download",
        "node/joining/sync/syncer.py:_fetch",
        "node/joining/sync/worker.py:_save",
        "node/store/chunks/fanout.py:_save_cache",
        "node/store/chunks/replicas.py:write_deposit",
        "node/store/chunks/tiers.py:mark_expiring",
        "node/store/integrity.py:set_aside",
        "node/store/salvage.py:release_chain_files",
        "node/updates/build.py:_fetch",
        "node/virtual_desktops/sandbox/storage_limit.py:_note_size",
    ),
    "its target is a stream or is in memory": (
        "node/commands/library/extract.py:run_extract",
        "node/overlay/consensus/agreement.py:_on_refetched",
    ),
    "demonstrations and test networks hold nothing of value": ("node/testbed/*",),
}
"""The functions that may do so, under the reason."""


def _is_write(node):
    if isinstance(node, ast.Attribute):  # also if it is only handed to a thread
        return node.attr in METHODS or FUNCTIONS.fullmatch(f"{getattr(node.value, 'id', '')}.{node.attr}")
    if not isinstance(node, ast.Call):
        return False
    name = getattr(node.func, "attr", None) or getattr(node.func, "id", None)
    if name in OPENERS:
        modes = [*node.args[:2], *(keyword.value for keyword in node.keywords if keyword.arg == "mode")]
        is_writing = any(isinstance(mode, ast.Constant) and WRITING_MODE.fullmatch(str(mode.value)) for mode in modes)
        return is_writing and "os.devnull" not in ast.unparse(node)
    if not isinstance(node.func, ast.Attribute) or getattr(node.func.value, "id", "") == "durable":
        return False
    if name == "touch":
        return len(node.args) <= 1
    return name in ("rename", "replace") and len(node.args) == 1 and not node.keywords


def _writers(node, function):
    if _is_write(node):
        yield function
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        function = function or node.name
    for child in ast.iter_child_nodes(node):
        yield from _writers(child, function)


def plain_writes(sources):
    """Return `path:function` for each of them."""
    return {f"{path}:{function}" for path, text in sources.items() for function in _writers(ast.parse(text), "")}
