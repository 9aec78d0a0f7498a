// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {At} from "./At.sol";
import {Facts} from "./Facts.sol";
import {LucidToken} from "./LucidToken.sol";

/// @notice Mints the reward of a published slot, once, from the consensus's facts about it. Anyone may call it; only
/// the payee gains.
contract RewardMinter {
    error NothingToMint(uint256 slot);
    error AboveSlotMax(uint256 amount);
    error MintedAlready(uint256 slot);

    event RewardMinted(uint256 indexed slot, address indexed payee, uint256 amount);

    /// @notice The maximum reward of a slot in whole LUCID, as before the first halving, whatever the facts state.
    uint256 public constant SLOT_MAX = 50;
    uint256 private constant LUCID = 10 ** 18;

    /// One bit per slot.
    mapping(uint256 word => uint256 bits) private _minted;

    /// @notice Mints a slot's reward in whole LUCID. `timestamp` identifies a block, possibly this one, whose facts
    /// contain it.
    function mint(uint256 slot, address payee, uint256 amount, uint256 timestamp, bytes32[2] calldata proof) external {
        if (payee == address(0) || amount == 0) revert NothingToMint(slot);
        if (amount > SLOT_MAX) revert AboveSlotMax(amount);
        if (minted(slot)) revert MintedAlready(slot);
        Facts.check(Facts.REWARD, abi.encode(slot, payee, amount), timestamp, proof);
        _minted[slot >> 8] |= 1 << (slot & 0xff);
        LucidToken(At.TOKEN).mint(payee, amount * LUCID);
        emit RewardMinted(slot, payee, amount);
    }

    /// @notice Returns whether a slot's reward has been minted.
    function minted(uint256 slot) public view returns (bool) {
        return _minted[slot >> 8] >> (slot & 0xff) & 1 == 1;
    }
}
