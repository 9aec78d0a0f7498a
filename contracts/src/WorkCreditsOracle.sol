// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {At} from "./At.sol";
import {EligibilityManager} from "./EligibilityManager.sol";
import {Facts} from "./Facts.sol";

/// @notice The consensus's tallies, proven on chain: each epoch's work credits as the root of a list, and voting
/// eligibility entry by entry. Anyone may call it.
contract WorkCreditsOracle {
    error NoList();
    error CommittedAlready(uint256 hour);
    error HourUnknown(uint256 hour);
    error LengthsDiffer(uint256 entries, uint256 proofs);
    error NotListed(uint256 place);

    event CreditsCommitted(uint256 indexed hour, bytes32 root, uint256 count);
    event VotersEnrolled(uint256 indexed era, bytes32 root, uint256 taken);

    struct Voter {
        uint256 place; // the index in the era's list
        address account;
        bool eligible;
    }

    /// @notice The root of each epoch's credits; 0 until it is committed.
    mapping(uint256 hour => bytes32 root) public creditsRoot;

    /// @notice The first era for which an account's entry is still accepted: the one after that of its last entry.
    mapping(address account => uint256 era) public takenFrom;

    /// @notice Commits an epoch's settled credits.
    function commit(uint256 hour, bytes32 root, uint256 count, uint256 timestamp, bytes32[2] calldata proof) external {
        if (root == 0) revert NoList();
        if (creditsRoot[hour] != 0) revert CommittedAlready(hour);
        Facts.check(Facts.CREDITS, abi.encode(hour, root, count), timestamp, proof);
        creditsRoot[hour] = root;
        emit CreditsCommitted(hour, root, count);
    }

    /// @notice Verifies an account's credits at a position in an epoch's list of `count` entries.
    function hasCredits(
        uint256 hour,
        address account,
        uint256 credits,
        uint256 place,
        uint256 count,
        bytes32[] calldata proof
    ) external view returns (bool) {
        bytes32 root = creditsRoot[hour];
        if (root == 0) revert HourUnknown(hour);
        return Facts.isListed(root, count, place, Facts.leaf(abi.encode(account, credits)), proof);
    }

    /// @notice Applies entries of an era's list from this block on. An account has one entry per era. An entry is
    /// skipped if one of this or a later era was applied, so front-running with the same entries does no harm.
    function enrol(
        uint256 era,
        bytes32 root,
        uint256 count,
        uint256 timestamp,
        bytes32[2] calldata proof,
        Voter[] calldata entries,
        bytes32[][] calldata proofs
    ) external {
        if (entries.length != proofs.length) revert LengthsDiffer(entries.length, proofs.length);
        Facts.check(Facts.VOTERS, abi.encode(era, root, count), timestamp, proof);
        for (uint256 index; index < entries.length; ++index) {
            bytes32 entry = Facts.leaf(abi.encode(entries[index].account, entries[index].eligible));
            if (!Facts.isListed(root, count, entries[index].place, entry, proofs[index])) revert NotListed(entries[index].place);
        }
        emit VotersEnrolled(era, root, _take(era, entries));
    }

    /// Passes proven entries to the EligibilityManager, and returns how many were new.
    function _take(uint256 era, Voter[] calldata entries) private returns (uint256 taken) {
        address[] memory nodes = new address[](entries.length);
        bool[] memory eligible = new bool[](entries.length);
        for (uint256 index; index < entries.length; ++index) {
            address account = entries[index].account;
            if (takenFrom[account] > era) continue;
            takenFrom[account] = era + 1;
            nodes[taken] = account;
            eligible[taken++] = entries[index].eligible;
        }
        assembly ("memory-safe") {
            mstore(nodes, taken)
            mstore(eligible, taken)
        }
        EligibilityManager(At.ELIGIBILITY).setEligible(nodes, eligible);
    }
}
