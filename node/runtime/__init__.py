"""The life of a process: start-up, supervision of its tasks and workers, and shutdown."""
