"""The payroll of each payout period: calculating, storing and recomputing it."""
