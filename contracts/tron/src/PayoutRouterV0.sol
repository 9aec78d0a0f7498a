// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {PayoutRouter} from "./PayoutRouter.sol";

/// @notice A router that pays any recipient that the disburser names.
contract PayoutRouterV0 is PayoutRouter {
    constructor(address usdt, address disburser, address pauser, uint64[3] memory caps)
        PayoutRouter(usdt, disburser, pauser, caps)
    {}

    /// @notice Pays an id.
    function disburse(bytes32 id, address to, uint256 amount, uint16 reason) external {
        _pay(id, to, amount, reason);
    }
}
