"""Forecasts for a described network: descriptions, their simulations, the estimates and the reports."""
