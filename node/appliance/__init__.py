"""The system around the daemon: systemd units, firewall, installed versions, and disk and container images."""
