"""Chunk replication: placement, intake, challenges, repair and release.

A *holder* is a storage node that has a replica of a chunk. A chunk's *members* are its owner and its holders, and a
*custody* is one member's record of the chunk.
"""
