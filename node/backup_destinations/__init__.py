"""Backup destinations: the directories and buckets that hold this node's backups. node/backup fills them.

`registry` answers who a destination is, whether it is present, which sessions it holds and which deletions it still
owes. It alone reads and writes those records, and it needs no keys.

    destination, receipts   the values in those records, and their formats
    presence                the search for disks
    outcomes                the results of the last backup and check
    marker                  recognising the destination at a location, with the keys
    repository, cache       the names and encryption of its objects, and the local cache of them
    settings, connection    the settings that reach a destination, and opening it
    manage                  listing, adding, renaming and retiring
    paths, local_lock       the local paths and the lock of every backup operation

Nothing here reads the store of sessions: callers pass session IDs.
"""
