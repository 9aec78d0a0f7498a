"""Sharing by link: the link, its onion service, and the gateway behind it."""
