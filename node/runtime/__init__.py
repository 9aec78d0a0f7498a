"""The life of a process: start-up as the owner, its log, its workers, and shutdown."""
