"""Signed logs, each written by one peer and reconciled between all."""
