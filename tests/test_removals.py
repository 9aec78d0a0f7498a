"""Every function that removes a chunk, a record or a stored object has its evidence in the manual's list."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
LIST = ROOT / "docs/internals/formats/storage.md"
PLACES = {
    "Chunks and metadata archives": (
        "sessions/deletions/deletion:_commit_deletion",
        "sessions/deletions/cleanup:_remove_chunks",
        "sessions/deletions/cleanup:_remove_directories",
        "sessions/deletions/worker:release",
        "sessions/replicas/restore:_discard_deleted",
        "sessions/storage/offload:remove",
        "sessions/timestamps/stamper:pending_jobs",
        "store/chunks/tiers:tidy",
    ),
    "Sealed files without a record": ("sessions/deletions/api:_delete_unknown",),
    "The chunks of a failed import": ("sessions/received/intake:_undoing", "sessions/library:_find_true_orphans"),
    "A legal hold, and the files that it has rescued": (
        "sessions/index/annotations:_hold_changes",
        "sessions/devices/rescue:settle",
    ),
    "A received session's anchors, or its mark as never arrived": (
        "sessions/received/keeping:keep",
        "sessions/received/keeping:fill_session",
    ),
    "The local copy of an offloaded chunk": ("store/chunks/tiers:move",),
    "A superseded metadata archive or index page": (
        "sessions/replicas/review:_delete_archives",
        "sessions/index/catalog:_retire",
    ),
    "Replicas that you store for others": (
        "overlay/replicas/withdrawal:begin",
        "overlay/replicas/withdrawal:__iter__",
        "overlay/replicas/eviction:_remove_lapsed",
        "overlay/replicas/offers:on_offer",
        "overlay/replicas/offers:on_fetched",
        "overlay/replicas/replicate:_on_found",
        "sessions/storage/replica_disk:_give_up_unreadable",
    ),
    "An expired snapshot": ("backup/runs/create:_remove_unneeded", "backup/deletions/prune:prune_without_snapshot"),
    "Other snapshots": ("backup/deletions/forget:forget",),
    "A damaged snapshot, or records that no snapshot refers to": ("backup/deletions/prune:sweep",),
    "A chunk, or a session's other data in a snapshot": (
        "backup/deletions/eraser:erase",
        "backup/deletions/eraser:_remove",
        "sessions/deletions/snapshot_rows:erase_rows",
    ),
    "The backup under a former master key": ("backup/deletions/prune:retire",),
    "A half-restored data directory": ("backup/restores/restore:restore_records",),
    "A recording in a drop": ("sessions/archive/clearing:clear",),
    "A receipt or a notice": (
        "sessions/archive/collecting:run",
        "sessions/archive/notices:publish_notices",
        "sessions/archive/answers:read",
    ),
    "All of this node's files in a drop": ("sessions/archive/removal:clear_drop",),
    "Records in MongoDB": ("sessions/storage/store_location:drop",),
}
"""The functions below node/ that remove data, by the entry of the list that states their evidence."""
WITHOUT_EVIDENCE = {
    "they remove a lock, a marker, a probe or reserved space": (
        "backup/storage/locks:_delete",
        "backup/deletions/eraser:_write",
        "backup_destinations/connection:probe_destination",
        "backup_destinations/marker:remove_first_tags",
        "sessions/storage/tier_marker:claim",
    ),
    "they remove what another function names": (
        "backup/checks/restore_test:remove",
        "backup/deletions/prune:_remove",
        "backup/storage/locks:remove_object",
        "sessions/archive/drop:remove",
        "sessions/storage/offload_destination:remove",
        "store/chunks/files:_remove",
        "store/mongodb/mongorows:drop",
    ),
}
_CALLS = re.compile(
    r"(?:(chunks|files)\.delete|\.remove_object|\.remove_unreadable|\.remove_snapshots|_reclaimer\.remove"
    r"|(store|drop|elsewhere\(\)|timestamps|files)\.remove|rows\.drop)$"
)
_TABLES = re.compile(r"'(files|sessions|chunks|heads|manifests|deletions)'|DELETIONS|RECEIVED|FOREIGN_ANCHORS|HOLDS")


def _removes(node):
    if isinstance(node, ast.Call) and ast.unparse(node.func) == "Delete":
        return bool(_TABLES.fullmatch(ast.unparse(node.args[0])))
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
        return node.func.id in {"WithdrawChunk", "Discard"}
    if isinstance(node, ast.Call) and ast.unparse(node) == "self._free(digest)":
        return True
    # An attribute counts also if it is only handed to a thread.
    return isinstance(node, ast.Attribute) and bool(_CALLS.search(ast.unparse(node)))


def removing_functions(source):
    tree = ast.parse(source)
    members = [member for each in tree.body for member in (each.body if isinstance(each, ast.ClassDef) else [each])]
    functions = (member for member in members if isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef))
    return {function.name for function in functions if any(map(_removes, ast.walk(function)))}


@pytest.mark.parametrize(
    ("body", "removes"),
    [
        ("library.chunks.delete(file)", True),
        ("run_sync(self._store.remove, name)", True),
        ("commit([Delete('files', key)])", True),
        ("commit([Delete(DUE, key)])", False),
        ("waiting.remove(job)", False),
    ],
)
def test_the_search_finds_removals(body, removes):
    assert removing_functions(f"class A:\n def run(self):\n  {body}\n") == ({"run"} if removes else set())


def test_each_removal_is_listed_with_its_evidence():
    found = {
        f"{file.relative_to(ROOT / 'node').with_suffix('')}:{function}"
        for file in (ROOT / "node").rglob("*.py")
        if "testbed" not in file.parts
        for function in removing_functions(file.read_text())
    }
    listed = {place for places in (*PLACES.values(), *WITHOUT_EVIDENCE.values()) for place in places}
    assert sorted(found - listed) == [], f"add these above, and say in {LIST.name} what evidence they require"
    assert sorted(listed - found) == [], "these remove nothing"
    section = LIST.read_text().partition("### Everything that Lucid deletes")[2].partition("\n## ")[0]
    assert [entry for entry in PLACES if entry not in section] == []
