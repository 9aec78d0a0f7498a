"""Payouts: calculating each payout period's payroll, and paying it in USDT on TRON."""
