"""A Debian 13 machine in qemu that boots from a card image, without hardware virtualisation or a route out."""
