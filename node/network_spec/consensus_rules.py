"""The consensus parameters, validity rules and initial state that follow from a network's genesis.

Values that the genesis does not specify follow from its mode. See docs/internals/protocol.md §1 and
node/network_spec/network_file.
"""

from consensus.blocks.checkpoint import ConsensusConfig
from consensus.blocks.inclusion import Rules
from consensus.blocks.state import State, genesis_state
from consensus.members.registry import genesis_registry
from consensus.params import RULES_1, Params, validate_params
from consensus.signing import verify_as_is
from node.chain.execution.genesis import ChainSpec, ContractSet
from node.network_spec.network_file import Genesis, Mode, NetworkTerms
from node.network_spec.parameters import params_in


def params_of(genesis: Genesis) -> Params:
    """Return the consensus parameters of a network."""
    return params_in(genesis.timing, genesis.mode, genesis.leader_rule)


def parameter_problem(genesis: Genesis) -> str | None:
    """Return the reason why a network's parameters cannot run a chain, or None if they can."""
    return "; ".join(validate_params(params_of(genesis))) or None


def law_of(terms: NetworkTerms) -> ConsensusConfig:
    """Return a network's consensus configuration: its ID, parameters, founders and initial admission difficulty."""
    genesis = terms.genesis
    difficulty = 1 << genesis.admission_bits
    return ConsensusConfig(
        terms.network,
        params_of(genesis),
        genesis.founders,
        difficulty,
        rules_2_era=terms.rules_2_era,
        rules_3_era=terms.rules_3_era,
        rules_4_era=terms.rules_4_era,
    )


def chain_law_of(terms: NetworkTerms) -> ChainSpec:
    """Return the execution layer's parameters.

    The chain ID is derived from the network ID, and is below 2³¹ so that all clients accept it.
    """
    genesis = terms.genesis
    chain_id = int.from_bytes(terms.network[:4], "big") >> 1 | 1 << 30
    return ChainSpec(chain_id, genesis.created // 1_000, (), genesis.timing.slot_s, _contracts_of(genesis))


def _contracts_of(genesis: Genesis) -> ContractSet:
    """Return the contracts of a genesis. A network that adopts rules 2 later keeps those of rules 1."""
    if genesis.rules == RULES_1:
        return ContractSet.RULES_1
    return ContractSet.DEVNET if genesis.mode is Mode.DEVNET else ContractSet.RULES_2


def rules_of(spec: ConsensusConfig) -> tuple[Rules, State]:
    """Return the block validation rules and the genesis state for a consensus configuration (`spec`).

    Signatures are verified with libsodium.
    """
    return Rules(spec, verify_as_is), genesis_state(spec, genesis_registry(spec.founders, {}))
