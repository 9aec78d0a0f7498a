"""Access to a node's sealed chunks, on its disk or offloaded to `store.chunks_to`."""

from collections.abc import Callable
from functools import cache, partial

from node.home.data_directory import Home
from node.home.trial_restore import may_erase_elsewhere
from node.sessions.storage.offload_destination import OffloadDestination, OffloadSettings
from node.sessions.storage.tier_marker import identify
from node.store.chunks.tiers import OffloadStore, TieredChunks


def chunks_of(home: Home, *, quota_bytes: int = 0) -> TieredChunks:
    """Return the chunk store of a data directory, including offloaded chunks."""
    # The settings are read on demand: local chunks must stay readable while config.toml is invalid.
    destination: Callable[[], OffloadStore] = cache(lambda: OffloadDestination(offload_settings(home)))
    check = partial(identify, home.tier_marker, lambda: home.config().store_chunks_to)
    return TieredChunks(home.chunks, home.moved, destination, quota_bytes=quota_bytes, identify=check)


def offload_settings(home: Home) -> OffloadSettings:
    """Read the offloading settings of a data directory. Raises the errors of `Home.config`."""
    from node.transport.setup import exit_socks_endpoint

    config = home.config()
    return OffloadSettings(
        destination=config.store_chunks_to,
        keys_file=config.store_chunks_keys_file,
        region=config.store_chunks_region,
        addressing=config.store_chunks_addressing,
        socks=partial(exit_socks_endpoint, home, config),
        local_limit_gb=config.store_chunks_here_gb,
        root=home.path,
        local_chunks=home.chunks,
        instance_file=home.tier_instance,
        marker_file=home.tier_marker,
        position_file=home.tier_position,
        may_erase=partial(may_erase_elsewhere, home.backups),
    )
