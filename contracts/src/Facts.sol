// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

/// @notice Verifies the consensus's statements ("facts") about the previous block against the roots that EIP-4788
/// stores for 8,191 slots.
/// The facts are four leaves of a two-level tree: a leaf is keccak256(00 ‖ words), an inner node keccak256(01 ‖ left ‖
/// right). A leaf's position determines its kind, and each caller fixes the position, so kinds cannot be confused.
/// A list within a fact is a tree of any size with the same prefixes, in which an odd node is promoted unchanged. Its
/// root is keccak256(02 ‖ count ‖ top); the count fixes the shape, so an inner node cannot pose as an entry.
/// consensus/rewards/facts.py builds both trees.
library Facts {
    uint256 internal constant REWARD = 1;
    uint256 internal constant CREDITS = 2;
    uint256 internal constant VOTERS = 3;

    /// The address of the EIP-4788 contract on every chain.
    address private constant ROOTS = 0x000F3df6D732807Ef1319fB7B8bB8522d0Beac02;

    /// No block has that timestamp, or it is too old.
    error NoBlockAt(uint256 timestamp);
    error NotAFact(uint256 place, uint256 timestamp);

    /// Reverts unless the block with that timestamp has these words at that position of its facts.
    function check(uint256 place, bytes memory words, uint256 timestamp, bytes32[2] calldata proof) internal view {
        bytes32 pair = place & 1 == 0 ? _node(leaf(words), proof[0]) : _node(proof[0], leaf(words));
        bytes32 root = place & 2 == 0 ? _node(pair, proof[1]) : _node(proof[1], pair);
        if (root != _rootAt(timestamp)) revert NotAFact(place, timestamp);
    }

    function leaf(bytes memory words) internal pure returns (bytes32) {
        return keccak256(abi.encodePacked(bytes1(0x00), words));
    }

    /// Returns whether an entry is at that position of a list; false for a proof of the wrong shape.
    function isListed(bytes32 root, uint256 count, uint256 place, bytes32 entry, bytes32[] calldata proof)
        internal
        pure
        returns (bool)
    {
        if (place >= count) return false;
        uint256 used;
        for (uint256 width = count; width > 1; width = (width >> 1) + (width & 1)) {
            // The last node of an odd level has no sibling and is promoted unchanged.
            if (place ^ 1 < width) {
                if (used == proof.length) return false;
                bytes32 sibling = proof[used++];
                entry = place & 1 == 0 ? _node(entry, sibling) : _node(sibling, entry);
            }
            place >>= 1;
        }
        return used == proof.length && keccak256(abi.encodePacked(bytes1(0x02), count, entry)) == root;
    }

    function _node(bytes32 left, bytes32 right) private pure returns (bytes32) {
        return keccak256(abi.encodePacked(bytes1(0x01), left, right));
    }

    function _rootAt(uint256 timestamp) private view returns (bytes32) {
        (bool ok, bytes memory answer) = ROOTS.staticcall(abi.encode(timestamp));
        if (!ok) revert NoBlockAt(timestamp);
        return abi.decode(answer, (bytes32));
    }
}
