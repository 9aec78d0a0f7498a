"""Payout stages: the changes that a network's author makes to its payouts."""
