"""Encrypted, resumable backups of a data directory to a destination: a directory or an S3 bucket.

    DEST/destination-‹owner›          the marker that identifies the destination (node/backup_destinations/marker)
    DEST/locks/‹owner›/…              locks between machines (node/backup/storage/locks)
    DEST/keys/‹series›                the passphrase-protected vault; the passphrase alone restores everything
    DEST/‹series›/copies/‹time›       a snapshot: the list of its pieces (node/backup_destinations/repository)
    DEST/‹series›/pieces/ab/‹name›    records and small files, in content-defined pieces (node/backup/storage/contents)
    DEST/‹series›/chunks/ab/‹name›    a sealed chunk, retained until its session is deleted
    DEST/‹series›/deletions/ab/‹name› a list of deleted sessions (node/backup/deletions/tombstones)

node/backup_destinations knows the destinations, and this package does the work there: `runs` makes snapshots,
`restores` and `checks` read them back, `deletions` removes data, and `storage` has their formats and locks.

A snapshot is written after everything that it refers to. Only node/backup/deletions/prune and
node/backup/deletions/eraser delete backed-up data.
"""
