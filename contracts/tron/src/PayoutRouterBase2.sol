// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {IUSDT} from "./PayoutRouter.sol";

/// @notice The keys and caps of a pair of routers. The caps are in millionths of a USDT and apply to each router.
struct Settings {
    address compliance;
    address pauser;
    uint64 paymentCap;
    uint64 dailyCap;
    uint64 recipientCap;
}

/// @notice What the two routers of version 2 have in common. Each holds its own funds, which go only to recipients or
/// back to the disburser. They share one list of paid IDs and one set of keys and caps, which PayoutRouter2 stores.
abstract contract PayoutRouterBase2 {
    error BadConstruction();
    error NotDisburser();
    error NotPauser();
    error IsPaused();
    error BadRecipient(address to);
    error NothingToPay();
    error AbovePaymentCap(uint256 amount, uint256 cap);
    error AboveDailyCap(uint256 amount, uint256 left);
    error AboveRecipientCap(address to, uint256 amount, uint256 left);
    error IsFrozen(address to);
    error NotReceived(address to, uint256 amount, uint256 received);

    event Paid(bytes32 indexed id, address indexed to, uint256 amount, uint16 reason);
    event Paused();
    event Unpaused();
    event Reclaimed(uint256 amount);

    /// The amount paid on a day, numbered from 1970 in UTC.
    struct Spent {
        uint64 day;
        uint64 amount;
    }

    uint256 public constant version = 2;
    IUSDT public immutable usdt;
    address public immutable disburser;

    bool public paused;
    Spent private _spent;
    mapping(address to => Spent) private _spentTo;

    modifier onlyDisburser() {
        if (msg.sender != disburser) revert NotDisburser();
        _;
    }

    constructor(address usdt_, address disburser_) {
        if (usdt_.code.length == 0 || disburser_ == address(0)) revert BadConstruction();
        usdt = IUSDT(usdt_);
        disburser = disburser_;
        // Filling an empty slot costs 15,000 more energy, which would make the first payment dearer than the others.
        _spent.day = 1;
    }

    /// @notice Returns the keys and caps in force.
    function settings() public view virtual returns (Settings memory);

    /// @notice Returns the other router of the pair.
    function twin() public view virtual returns (address);

    /// Marks an ID as paid, or reverts if it must not be paid.
    function _record(bytes32 id) internal virtual;

    function compliance() external view returns (address) {
        return settings().compliance;
    }

    function pauser() public view returns (address) {
        return settings().pauser;
    }

    function paymentCap() external view returns (uint64) {
        return settings().paymentCap;
    }

    function dailyCap() external view returns (uint64) {
        return settings().dailyCap;
    }

    function recipientCap() external view returns (uint64) {
        return settings().recipientCap;
    }

    /// @notice Pauses this router's payments. It stops nothing else, so a pauser cannot prevent its own replacement.
    function pause() external {
        if (msg.sender != pauser()) revert NotPauser();
        paused = true;
        emit Paused();
    }

    /// @notice Resumes payments.
    function unpause() external {
        if (msg.sender != pauser()) revert NotPauser();
        paused = false;
        emit Unpaused();
    }

    /// @notice Returns funds to the disburser, even while the router is paused or retired.
    function reclaim(uint256 amount) external onlyDisburser {
        usdt.transfer(disburser, amount);
        emit Reclaimed(amount);
    }

    /// @notice Returns what the caps still allow today: in total, and for one recipient.
    function leftToday(address to) external view returns (uint256 toAll, uint256 toOne) {
        Settings memory rules = settings();
        toAll = _left(_spent, rules.dailyCap);
        toOne = rules.recipientCap < rules.dailyCap ? _left(_spentTo[to], rules.recipientCap) : toAll;
    }

    function _pay(Settings memory rules, bytes32 id, address to, uint256 amount, uint16 reason) internal onlyDisburser {
        if (paused) revert IsPaused();
        _record(id);
        if (to == address(0) || to == address(usdt) || to == address(this) || to == twin()) revert BadRecipient(to);
        if (amount == 0) revert NothingToPay();
        if (amount > rules.paymentCap) revert AbovePaymentCap(amount, rules.paymentCap);
        uint256 left = _left(_spent, rules.dailyCap);
        if (amount > left) revert AboveDailyCap(amount, left);
        _spend(_spent, amount);
        // Tracking costs energy, and a recipient cannot exceed the daily total anyway.
        if (rules.recipientCap < rules.dailyCap) {
            left = _left(_spentTo[to], rules.recipientCap);
            if (amount > left) revert AboveRecipientCap(to, amount, left);
            _spend(_spentTo[to], amount);
        }
        // A frozen account can receive but never send, so its payment stays here until it sets another address.
        if (usdt.isBlackListed(to)) revert IsFrozen(to);
        uint256 before = usdt.balanceOf(to);
        usdt.transfer(to, amount);
        uint256 received = usdt.balanceOf(to) - before;
        if (received != amount) revert NotReceived(to, amount, received);
        emit Paid(id, to, amount, reason);
    }

    function _today(Spent storage spent) private view returns (uint256) {
        return spent.day == block.timestamp / 1 days ? spent.amount : 0;
    }

    /// A cap can be lowered below what was already paid today.
    function _left(Spent storage spent, uint256 cap) private view returns (uint256) {
        uint256 today = _today(spent);
        return today < cap ? cap - today : 0;
    }

    /// The sum cannot overflow, because it is within a cap.
    function _spend(Spent storage spent, uint256 amount) private {
        (spent.amount, spent.day) = (uint64(_today(spent) + amount), uint64(block.timestamp / 1 days));
    }
}
