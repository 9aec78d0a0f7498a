"""Health checks: `doctor`, `status`, metrics and the periodic monitor that raises alerts."""
