"""Upkeep: the work that a data directory needs without being asked, and the one scheduler that runs it.

    triggers ── what each job's work depends on ─┐
    state ───── how its last run ended ──────────┼─→ schedule ─→ scheduler ─→ node/health/upkeep_catalog, in a child
    clock ───────────────────────────────────────┘

The daemon, the access service and the recorder of a login each have a scheduler, and `hosting` lets one of them run.
They import this package while they wait, so it imports none of the jobs.
"""
