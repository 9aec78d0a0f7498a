"""Search across all sessions: labels and notes, audit events, and the text that was on screen.

    closed session ─→ indexer ─┬─ audit trail ─→ audit_entries ─┬─→ index_files (HOME/search, encrypted)
                               └─ video ───────→ screen_entries ┘         │
    command, web UI ─→ api ─→ searcher ←──────────────────────────────────┘ and the session index, for labels and notes

The search index is derived from the recordings and can be rebuilt at any time. It is not signed, replicated or backed
up, and proves nothing.
"""
