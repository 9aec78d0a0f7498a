// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {PayoutRouter2} from "./PayoutRouter2.sol";
import {PayoutRouterBase2, Settings} from "./PayoutRouterBase2.sol";

/// @notice A router that pays only recipients with a KYC attestation from the compliance key. Its twin, PayoutRouter2,
/// stores the paid IDs, the keys and the caps.
contract PayoutRouterKYC2 is PayoutRouterBase2 {
    error AttestationExpired(uint64 expiry);
    error NotAttested();

    PayoutRouter2 private immutable _plain;

    constructor(PayoutRouter2 plain) PayoutRouterBase2(address(plain.usdt()), plain.disburser()) {
        _plain = plain;
        plain.pair();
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
        address signer = ecrecover(attestation(id, to, amount, kycHash, expiry), v, r, s);
        _pay(_attestedBy(signer), id, to, amount, reason);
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

    /// @notice Returns whether this router, its twin or any of their predecessors has paid an ID.
    function paid(bytes32 id) external view returns (bool) {
        return _plain.paid(id);
    }

    function settings() public view override returns (Settings memory) {
        return _plain.settings();
    }

    function twin() public view override returns (address) {
        return address(_plain);
    }

    function _record(bytes32 id) internal override {
        _plain.record(id);
    }

    /// Returns the settings, or reverts unless the signer is their compliance key.
    function _attestedBy(address signer) private view returns (Settings memory rules) {
        rules = settings();
        if (signer != rules.compliance) revert NotAttested();
    }
}
