"""Upkeep: the one scheduler of the work that a data directory needs without being asked. It knows no feature.

    declaration ── a job's timing and trigger ─┐
    state ──────── how its last run ended ─────┼─→ schedule ─→ scheduler ─→ job_process ─→ job_child
    clock ─────────────────────────────────────┘

The daemon, the access service and the recorder of a login each have a scheduler, and `hosting` lets one of them run.
They give it the jobs that node/health/upkeep_catalog lists. `supervisor` restarts their other background tasks.
"""
