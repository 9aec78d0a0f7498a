"""Automatic updates: publishing and signing releases, downloading them, the health check, and rollback."""
