// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

/// @notice Makes many read-only calls in one request. It is never deployed: a node only simulates its deployment, and
/// reports the results in place of the code.
contract MultiReader {
    /// @param reads 56 bytes per call: the contract, the selector and one argument.
    /// The result has 33 bytes per call: 1 and the first word of its output, or zeros if it has none. It therefore
    /// never starts with 0xEF, which TRON rejects as code.
    constructor(bytes memory reads) {
        assembly {
            let first := mload(0x40)
            let out := first
            let end := add(add(reads, 32), mload(reads))
            for { let read := add(reads, 32) } lt(read, end) { read := add(read, 56) } {
                // An old contract may use up all the energy that it gets when it fails.
                let done := staticcall(200000, shr(96, mload(read)), add(read, 20), 36, 0, 32)
                if and(done, gt(returndatasize(), 31)) {
                    mstore8(out, 1)
                    mstore(add(out, 1), mload(0))
                }
                out := add(out, 33)
            }
            return(first, sub(out, first))
        }
    }
}
