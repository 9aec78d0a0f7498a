"""Builds and runs stages of the durability scenario."""

from consensus.replicas.placement import REPLICAS
from netsim.engine.checks import judge
from netsim.engine.faults import Plan
from netsim.replicas.durability import DurabilityStage, stage
from netsim.scenarios import named, recipe


def build_stage(nodes: int, days: int, seed: int = 1, **options: float) -> tuple[DurabilityStage, int]:
    """Return a stage and the time at which its run ends. It has three copies by default, which run fastest."""
    texts = {key: str(value) for key, value in {"copies": REPLICAS, **options}.items()}
    what = recipe(named("durability"), nodes, seed, days * 24 * 60, texts, Plan())
    built = stage(what)
    return built, built.world.now + what.duration_ms


def simulate(nodes: int, days: int, seed: int = 1, **options: float) -> DurabilityStage:
    """Run a stage with its checks and return it."""
    built, end = build_stage(nodes, days, seed, **options)
    built.broken = judge(built.world, end, built.checks)
    return built
