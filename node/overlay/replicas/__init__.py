"""Chunk replication: placement, intake, challenges, repair and release.

A *holder* is a storage node that has a replica of a chunk. A chunk's *members* are its owner and its holders, and a
*custody* is one member's record of the chunk.

    replicate                                   the state machine, which connects the rest
    custody, custody_table, custody_index       the records; `sweep` maintains them and `inventory` queries them
    register, membership                        who may hold a replica, and who does
    placement_jobs, offers, refusals, retries   the two sides of a placement
    receipt_rules, renewal                      receipts
    challenges, sampling, holder_health,
    download_schedule, self_check               finding lost replicas
    repair, exclusion, eviction, withdrawal     replacing, moving and deleting replicas
    allowances, excess, leases, reclaim         whose replicas a storage node accepts and keeps
"""
