"""Runs a replication network through eras, announcing the registry to every node."""

from tests.node.overlay.replica_world import FAST


def announce(world):
    for site in world.sites.values():
        world.step(site, "on_registry", world.now // FAST.epoch_ms // world.limits.era_hours, world.registry)


def run(world, epochs):
    for _ in range(epochs):
        announce(world)
        world.run(1)
