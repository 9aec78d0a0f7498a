// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {At} from "./At.sol";

/// @notice The ParamRegistry of a genesis with consensus rules 2: the parameters that the consensus reads. It follows
/// the ParamSet events, within the narrower ranges that suit each network (consensus/rewards/governed.py).
/// The defaults here are those of mainnet.
contract ParamRegistry2 {
    error NotGovernance();
    error UnknownKey(bytes32 key);
    error OutOfBounds(bytes32 key, uint256 value, uint256 low, uint256 high);

    event ParamSet(bytes32 indexed key, uint256 before, uint256 value);

    /// Changed values only, stored as value + 1 so that 0 means the default.
    mapping(bytes32 key => uint256 stored) private _changed;

    /// @notice Returns a key's default and bounds. Reverts for an unknown key.
    function boundsOf(bytes32 key) public pure returns (uint256 usual, uint256 low, uint256 high) {
        if (key == "slotTimeoutMs") return (5_000, 100, 10_000);
        if (key == "cooldownSlots") return (16, 8, 64);
        if (key == "leaderWindowDays") return (30, 1, 365);
        if (key == "baseMbPerSession") return (5, 1, 1_000);
        if (key == "dMinPpm") return (200_000, 50_000, 999_999);
        if (key == "stabiliserPpm") return (1_000_000, 0, 1_000_000);
        revert UnknownKey(key);
    }

    /// @notice Returns the value of a key's last executed proposal, or else its default.
    function get(bytes32 key) public view returns (uint256) {
        (uint256 usual,,) = boundsOf(key);
        uint256 stored = _changed[key];
        return stored == 0 ? usual : stored - 1;
    }

    /// @notice Returns all keys.
    function keys() external pure returns (bytes32[6] memory) {
        return [
            bytes32("slotTimeoutMs"),
            "cooldownSlots",
            "leaderWindowDays",
            "baseMbPerSession",
            "dMinPpm",
            "stabiliserPpm"
        ];
    }

    /// @notice Changes a value. Only an accepted proposal can call it, after its timelock.
    function set(bytes32 key, uint256 value) external {
        if (msg.sender != At.GOVERNANCE) revert NotGovernance();
        (, uint256 low, uint256 high) = boundsOf(key);
        if (value < low || value > high) revert OutOfBounds(key, value, low, high);
        uint256 before = get(key);
        _changed[key] = value + 1;
        emit ParamSet(key, before, value);
    }
}
