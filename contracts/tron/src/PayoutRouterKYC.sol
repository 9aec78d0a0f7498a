// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {PayoutRouter} from "./PayoutRouter.sol";

/// @notice A router that pays only recipients with a KYC attestation from the compliance key.
contract PayoutRouterKYC is PayoutRouter {
    error AttestationExpired(uint64 expiry);
    error NotAttested();

    address public immutable compliance;

    constructor(address usdt, address disburser, address pauser, uint64[3] memory caps, address compliance_)
        PayoutRouter(usdt, disburser, pauser, caps)
    {
        if (compliance_ == address(0)) revert BadConstruction();
        compliance = compliance_;
    }

    /// @notice Pays an ID, given an attestation for exactly this payment. Its expiry is in Unix seconds.
    function disburseKYC(
        bytes32 id,
        address to,
        uint256 amount,
        uint16 reason,
        bytes32 kycHash,
        uint64 expiry,
        uint8 v,
        bytes32 r,
        bytes32 s
    ) external {
        if (block.timestamp > expiry) revert AttestationExpired(expiry);
        // Signature malleability is harmless here, because an ID is paid only once.
        if (ecrecover(attestation(id, to, amount, kycHash, expiry), v, r, s) != compliance) revert NotAttested();
        _pay(id, to, amount, reason);
    }

    /// @notice Returns the digest that the compliance key signs, in the signed-message format of wallets. It is valid
    /// for one payment of one router on one chain.
    function attestation(bytes32 id, address to, uint256 amount, bytes32 kycHash, uint64 expiry)
        public
        view
        returns (bytes32)
    {
        bytes32 said = keccak256(abi.encode(block.chainid, address(this), id, to, amount, kycHash, expiry));
        return keccak256(abi.encodePacked("\x19TRON Signed Message:\n32", said));
    }
}
