"""The actions that Python programs use most, under one stable name. See docs/reference/python.md."""

from node.home.data_directory import Home
from node.proofs.excerpt_selection import ExcerptSelection
from node.proofs.export import ExportRequest, ExportResult, export, preview_excerpt
from node.proofs.free_text import FreeText, list_free_text
from node.proofs.verify import VerifyRequest, VerifyResult, verify
from node.sessions.recording.observer import RecordResult
from node.sessions.recording.record import record
from node.sessions.recording.request import RecordRequest
from node.sharing.host.observer import IssuedInvitation, ShareResult
from node.sharing.host.request import ShareRequest
from node.sharing.host.share import share
from node.sharing.policies.policy_file import read_policy
from node.text.request_fields import naming_fields
from node.wallet.new_home import create_home, unlock_home
from pipeline.proofs.rights import Right

create_home = naming_fields(create_home)
unlock_home = naming_fields(unlock_home)
record = naming_fields(record)
share = naming_fields(share)
export = naming_fields(export)
preview_excerpt = naming_fields(preview_excerpt)
verify = naming_fields(verify)

__all__ = [
    "ExcerptSelection",
    "ExportRequest",
    "ExportResult",
    "FreeText",
    "Home",
    "IssuedInvitation",
    "RecordRequest",
    "RecordResult",
    "Right",
    "ShareRequest",
    "ShareResult",
    "VerifyRequest",
    "VerifyResult",
    "create_home",
    "export",
    "list_free_text",
    "preview_excerpt",
    "read_policy",
    "record",
    "share",
    "unlock_home",
    "verify",
]
