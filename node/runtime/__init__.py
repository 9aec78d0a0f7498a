"""The life of a process: start-up as the owner, its log, supervision of its tasks and workers, and shutdown."""
