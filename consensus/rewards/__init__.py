"""Block rewards, revenue sharing and eligibility for governance votes."""
