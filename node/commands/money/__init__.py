"""The commands for rewards, payouts and governance."""
