"""The recording pipeline: captures, chunks, seals and lists one session on one machine, without any network."""

from consensus.module_aliases import install

install()
