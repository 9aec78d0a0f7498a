// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {At} from "./At.sol";
import {LucidAnchors} from "./LucidAnchors.sol";

/// @notice Commitments to sealed chunks, claims to store their replicas, and the results of storage challenges.
/// A seed that is revealed after a commitment's block selects the storage nodes. The data itself is off chain: 16 MiB
/// would cost 669 M gas. Storage has only each session's chunk count, so that a resent call changes nothing; all else
/// is in events. Anyone may claim and probe, and readers count only the nodes that the seed selected.
contract LucidChunkStore {
    error OutOfOrder(bytes32 session, uint64 expected);
    error NotOwner(bytes32 session, address owner);
    error NoChunks();
    error NotCommitted(bytes32 session, uint64 committed);
    error NoReplica(uint8 replica);

    event ChunkCommitted(
        bytes32 indexed session, bytes32 indexed chunk, uint64 number, uint64 size, bytes32[3] roots
    );

    event ChunksHeld(
        bytes32 indexed session, address indexed holder, uint8 replica, uint64 first, uint256 bits
    );
    event ChunkProbed(
        bytes32 indexed session,
        address indexed holder,
        address indexed prober,
        uint64 number,
        uint8 replica,
        bool available
    );

    /// @notice The number of replicas per chunk. They are numbered from 0.
    uint8 public constant REPLICAS = 3;

    struct Commitment {
        bytes32 chunk; // BLAKE3 of the sealed file
        uint64 size; // in bytes
        bytes32[3] roots; // of replicas 0 to 2
    }

    /// @notice The number of committed chunks of each session.
    mapping(bytes32 session => uint64 count) public committed;

    /// @notice Commits to the next chunks of the sender's session, open or closed. `first` is the previous count.
    function commit(bytes32 session, uint64 first, Commitment[] calldata chunks) external {
        (address owner,,) = LucidAnchors(At.ANCHORS).sessionOf(session);
        if (owner != msg.sender) revert NotOwner(session, owner);
        if (committed[session] != first) revert OutOfOrder(session, committed[session]);
        if (chunks.length == 0) revert NoChunks();
        committed[session] = first + uint64(chunks.length);
        for (uint64 place; place < chunks.length; ++place) {
            Commitment calldata one = chunks[place];
            emit ChunkCommitted(session, one.chunk, first + place, one.size, one.roots);
        }
    }

    /// @notice Claims that the sender stores a replica of chunk `first` + i of a session, for each set bit i.
    function hold(bytes32 session, uint64 first, uint256 bits, uint8 replica) external {
        if (bits == 0) revert NoChunks();
        _check(session, first, bits, replica);
        emit ChunksHeld(session, msg.sender, replica, first, bits);
    }

    /// @notice Reports whether a storage node passed the sender's challenge for a part of its replica.
    function probe(bytes32 session, uint64 number, uint8 replica, address holder, bool available) external {
        _check(session, number, 1, replica);
        emit ChunkProbed(session, holder, msg.sender, number, replica, available);
    }

    /// Requires that all these chunks are committed and that the replica number exists.
    function _check(bytes32 session, uint64 first, uint256 bits, uint8 replica) private view {
        if (replica >= REPLICAS) revert NoReplica(replica);
        uint64 count = committed[session];
        if (first >= count || bits >> (count - first) != 0) revert NotCommitted(session, count);
    }
}
