// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {At} from "./At.sol";
import {EligibilityManager} from "./EligibilityManager.sol";
import {ParamRegistry} from "./ParamRegistry.sol";
import {SignerRegistry} from "./SignerRegistry.sol";

/// @notice Voting on parameters and signers, with a timelock. Each proposal is one call.
///
///     propose ── Active, 2,160 blocks ──┬─→ Locked, 1,440 blocks ──→ Ready, 10,080 blocks ──┬─→ Executed
///                                       └─→ Defeated                                        └─→ Expired
///
/// Each account that was eligible in the block before the proposal has one vote, which cannot be changed. A proposal
/// passes if more than a third of the eligible accounts vote for it or abstain, and more vote for it than against.
/// Nobody can withdraw, speed up or veto a proposal. A block takes 120 s.
contract Governance {
    error NotEligible(address account);
    error NotAllowed(address target);
    error OpenAlready(bytes32 proposal);
    error ProposalExists(bytes32 proposal);
    error ProposalUnknown(bytes32 proposal);
    error NotActive(bytes32 proposal, State state);
    error NotReady(bytes32 proposal, State state);
    error VotedAlready(bytes32 proposal, address voter);

    event ProposalMade(
        bytes32 indexed proposal,
        address indexed proposer,
        address target,
        bytes data,
        string description,
        uint256 snapshot
    );
    event VoteCast(bytes32 indexed proposal, address indexed voter, Support support);
    event ProposalExecuted(bytes32 indexed proposal);

    enum State {
        Active,
        Defeated,
        Locked,
        Ready,
        Executed,
        Expired
    }

    enum Support {
        Against,
        For,
        Abstain
    }

    struct Proposal {
        uint48 snapshot; // the block before the proposal's; never 0, since nobody is eligible at genesis
        uint48 against;
        uint48 inFavour;
        uint48 abstaining;
        bool executed;
    }

    /// @notice In blocks: 3 days of voting, including the proposal's block, 2 days of timelock, and 14 days to execute.
    uint256 public constant VOTING = 2_160;
    uint256 public constant DELAY = 1_440;
    uint256 public constant EXECUTION = 10_080;

    mapping(bytes32 id => Proposal) private _proposals;
    mapping(address proposer => bytes32 id) private _last;

    /// @notice Whether an account has voted on a proposal.
    mapping(bytes32 id => mapping(address voter => bool)) public hasVoted;

    /// @notice Proposes a call of ParamRegistry.set or SignerRegistry.rotate. An account can have one active proposal
    /// at a time. An invalid one, such as a value out of bounds, fails on execution and expires.
    function propose(address target, bytes calldata data, string calldata description) external returns (bytes32 id) {
        if (!_isAllowed(target, data)) revert NotAllowed(target);
        uint48 snapshot = uint48(block.number - 1);
        if (!_isEligible(msg.sender, snapshot)) revert NotEligible(msg.sender);
        bytes32 last = _last[msg.sender];
        if (last != 0 && state(last) == State.Active) revert OpenAlready(last);
        id = idOf(target, data, msg.sender, keccak256(bytes(description)));
        if (_proposals[id].snapshot != 0) revert ProposalExists(id);
        _proposals[id].snapshot = snapshot;
        _last[msg.sender] = id;
        emit ProposalMade(id, msg.sender, target, data, description, snapshot);
    }

    /// @notice Casts the sender's vote, which cannot be changed.
    function vote(bytes32 id, Support support) external {
        State now_ = state(id);
        if (now_ != State.Active) revert NotActive(id, now_);
        if (!_isEligible(msg.sender, _proposals[id].snapshot)) revert NotEligible(msg.sender);
        if (hasVoted[id][msg.sender]) revert VotedAlready(id, msg.sender);
        hasVoted[id][msg.sender] = true;
        Proposal storage found = _proposals[id];
        if (support == Support.Against) ++found.against;
        else if (support == Support.For) ++found.inFavour;
        else ++found.abstaining;
        emit VoteCast(id, msg.sender, support);
    }

    /// @notice Executes an accepted proposal. Anyone may call it. Reverts with the target's error if the call fails.
    function execute(address target, bytes calldata data, address proposer, bytes32 descriptionHash) external {
        bytes32 id = idOf(target, data, proposer, descriptionHash);
        State now_ = state(id);
        if (now_ != State.Ready) revert NotReady(id, now_);
        _proposals[id].executed = true; // set before the call, to prevent re-entrancy
        (bool ok, bytes memory answer) = target.call(data);
        if (!ok) {
            assembly ("memory-safe") {
                revert(add(answer, 32), mload(answer))
            }
        }
        emit ProposalExecuted(id);
    }

    /// @notice Returns a proposal's ID, which covers its content and its proposer.
    function idOf(address target, bytes calldata data, address proposer, bytes32 descriptionHash)
        public
        pure
        returns (bytes32)
    {
        return keccak256(abi.encode(target, data, proposer, descriptionHash));
    }

    /// @notice Returns a proposal's current state. Reverts for an unknown proposal.
    function state(bytes32 id) public view returns (State) {
        Proposal memory found = _found(id);
        if (found.executed) return State.Executed;
        uint256 passed = block.number - found.snapshot; // 1 in the block of the proposal
        if (passed <= VOTING) return State.Active;
        if (!_isCarried(found)) return State.Defeated;
        if (passed <= VOTING + DELAY) return State.Locked;
        return passed <= VOTING + DELAY + EXECUTION ? State.Ready : State.Expired;
    }

    /// @notice Returns a proposal's snapshot block and vote counts. Reverts for an unknown proposal.
    function tallyOf(bytes32 id)
        external
        view
        returns (uint256 snapshot, uint256 against, uint256 inFavour, uint256 abstaining)
    {
        Proposal memory found = _found(id);
        return (found.snapshot, found.against, found.inFavour, found.abstaining);
    }

    function _found(bytes32 id) private view returns (Proposal memory found) {
        found = _proposals[id];
        if (found.snapshot == 0) revert ProposalUnknown(id);
    }

    /// The quorum is over a third, so the faulty minority that finality tolerates cannot pass a proposal on its own.
    function _isCarried(Proposal memory one) private view returns (bool) {
        uint256 eligible = EligibilityManager(At.ELIGIBILITY).getPastTotalSupply(one.snapshot);
        return 3 * (uint256(one.inFavour) + one.abstaining) > eligible && one.inFavour > one.against;
    }

    function _isEligible(address account, uint48 snapshot) private view returns (bool) {
        return EligibilityManager(At.ELIGIBILITY).getPastVotes(account, snapshot) != 0;
    }

    /// Accepts only the two allowed calls, with exactly the right length.
    function _isAllowed(address target, bytes calldata data) private pure returns (bool) {
        bytes4 selector = bytes4(data); // data shorter than four bytes is padded with zeros
        if (target == At.PARAMS) return selector == ParamRegistry.set.selector && data.length == 4 + 2 * 32;
        return target == At.SIGNERS && selector == SignerRegistry.rotate.selector && data.length == 4 + 3 * 32;
    }
}
