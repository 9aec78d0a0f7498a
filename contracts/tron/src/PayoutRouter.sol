// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

/// @notice USDT as a router calls it. Its `transfer` returns false on success, so the return value is ignored.
interface IUSDT {
    function transfer(address to, uint256 amount) external;
    function balanceOf(address account) external view returns (uint256);
    function isBlackListed(address account) external view returns (bool);
}

/// @notice Pays each ID once, in USDT, within immutable caps. Its funds go only to recipients or back to the disburser.
/// It has no owner: the disburser and the pauser are TRON accounts, whose own permissions decide who signs for them.
abstract contract PayoutRouter {
    error BadConstruction();
    error NotDisburser();
    error NotPauser();
    error IsPaused();
    error PaidAlready(bytes32 id);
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

    IUSDT public immutable usdt;
    address public immutable disburser;
    address public immutable pauser;
    /// The caps per payment, per day, and per recipient and day, in millionths of a USDT.
    uint64 public immutable paymentCap;
    uint64 public immutable dailyCap;
    uint64 public immutable recipientCap;

    bool public paused;
    mapping(bytes32 id => bool) public paid;
    Spent private _spent;
    mapping(address to => Spent) private _spentTo;

    constructor(address usdt_, address disburser_, address pauser_, uint64[3] memory caps) {
        if (usdt_.code.length == 0 || disburser_ == address(0) || pauser_ == address(0)) revert BadConstruction();
        usdt = IUSDT(usdt_);
        disburser = disburser_;
        pauser = pauser_;
        (paymentCap, dailyCap, recipientCap) = (caps[0], caps[1], caps[2]);
    }

    /// @notice Pauses all payments.
    function pause() external {
        if (msg.sender != pauser) revert NotPauser();
        paused = true;
        emit Paused();
    }

    /// @notice Resumes payments.
    function unpause() external {
        if (msg.sender != pauser) revert NotPauser();
        paused = false;
        emit Unpaused();
    }

    /// @notice Returns funds to the disburser. It works while paused, so that losing the pauser's keys loses no money.
    function reclaim(uint256 amount) external {
        if (msg.sender != disburser) revert NotDisburser();
        usdt.transfer(disburser, amount);
        emit Reclaimed(amount);
    }

    /// @notice Returns what the caps still allow today: in total, and for one recipient.
    function leftToday(address to) external view returns (uint256 toAll, uint256 toOne) {
        toAll = dailyCap - _today(_spent);
        toOne = recipientCap < dailyCap ? recipientCap - _today(_spentTo[to]) : toAll;
    }

    function _pay(bytes32 id, address to, uint256 amount, uint16 reason) internal {
        if (msg.sender != disburser) revert NotDisburser();
        if (paused) revert IsPaused();
        if (paid[id]) revert PaidAlready(id);
        if (amount == 0) revert NothingToPay();
        if (amount > paymentCap) revert AbovePaymentCap(amount, paymentCap);
        uint256 left = dailyCap - _today(_spent);
        if (amount > left) revert AboveDailyCap(amount, left);
        _spend(_spent, amount);
        // Tracking costs energy, and a recipient cannot exceed the daily total anyway.
        if (recipientCap < dailyCap) {
            left = recipientCap - _today(_spentTo[to]);
            if (amount > left) revert AboveRecipientCap(to, amount, left);
            _spend(_spentTo[to], amount);
        }
        // A frozen account can receive but never send, so its payment stays here until it sets another address.
        if (usdt.isBlackListed(to)) revert IsFrozen(to);
        paid[id] = true;
        uint256 before = usdt.balanceOf(to);
        usdt.transfer(to, amount);
        uint256 received = usdt.balanceOf(to) - before;
        if (received != amount) revert NotReceived(to, amount, received);
        emit Paid(id, to, amount, reason);
    }

    function _today(Spent storage spent) private view returns (uint256) {
        return spent.day == block.timestamp / 1 days ? spent.amount : 0;
    }

    /// The sum cannot overflow, because it is within a cap.
    function _spend(Spent storage spent, uint256 amount) private {
        (spent.amount, spent.day) = (uint64(_today(spent) + amount), uint64(block.timestamp / 1 days));
    }
}
