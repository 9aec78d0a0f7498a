"""Recording a session into a data directory, and recovering the sessions whose recorder died."""
