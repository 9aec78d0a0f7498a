// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

import {PayoutRouterBase2, Settings} from "./PayoutRouterBase2.sol";

/// @notice An earlier router. Only those of version 2 have `version`, `retired` and `retire`.
interface IPredecessor {
    function paid(bytes32 id) external view returns (bool);
    function version() external view returns (uint256);
    function retired() external view returns (bool);
    function retire() external;
}

/// @notice A router that pays any recipient that the disburser names. It also stores the paid IDs, the keys and the
/// caps for its twin, PayoutRouterKYC2. The disburser alone can change the keys and caps, after a delay.
contract PayoutRouter2 is PayoutRouterBase2 {
    error BadSettings();
    error NotTwin();
    error PaidAlready(bytes32 id);
    error IsRetired();
    error ChangePending();
    error NoSuchChange();
    error ChangeNotDue(uint64 due);

    event ChangeProposed(Settings wanted, uint64 due);
    event ChangeApplied(Settings wanted);
    event ChangeCancelled();
    event Retired();

    struct Predecessor {
        IPredecessor router;
        bool canRetire;
    }

    uint64 public constant changeDelay = 2 days;
    address private immutable _deployer;

    address private _twin;
    /// @notice Whether a successor has taken over. A retired pair never pays again.
    bool public retired;
    /// The time from which the proposed settings can be applied, in Unix seconds; 0 if there is no proposal.
    uint64 private _due;
    Settings private _settings;
    Settings private _proposed;
    Predecessor[] private _predecessors;
    mapping(bytes32 id => bool) private _paid;

    /// @param earlier The routers that this pair replaces. One of version 2 stands for its twin and its predecessors.
    constructor(address usdt_, address disburser_, Settings memory first, address[] memory earlier)
        PayoutRouterBase2(usdt_, disburser_)
    {
        _check(first);
        _settings = first;
        _deployer = msg.sender;
        for (uint256 i; i < earlier.length; ++i) {
            IPredecessor router = IPredecessor(earlier[i]);
            router.paid(0); // reverts for an address that is not a router, which would block every payment
            (bool canRetire,) = earlier[i].staticcall(abi.encodeCall(IPredecessor.version, ()));
            // It must accept `retire`, which a KYC router and another disburser's router do not.
            if (canRetire) {
                router.retired();
                if (PayoutRouterBase2(earlier[i]).disburser() != disburser_) revert BadConstruction();
            }
            _predecessors.push(Predecessor(router, canRetire));
        }
    }

    /// @notice Pays an ID.
    function disburse(bytes32 id, address to, uint256 amount, uint16 reason) external {
        _pay(_settings, id, to, amount, reason);
    }

    /// @notice Returns whether this router, its twin or any of their predecessors has paid an ID.
    function paid(bytes32 id) public view returns (bool) {
        if (_paid[id]) return true;
        for (uint256 i; i < _predecessors.length; ++i) {
            if (_predecessors[i].router.paid(id)) return true;
        }
        return false;
    }

    function settings() public view override returns (Settings memory) {
        return _settings;
    }

    function twin() public view override returns (address) {
        return _twin;
    }

    /// @notice Returns the routers that were named at deployment.
    function predecessors() external view returns (address[] memory found) {
        found = new address[](_predecessors.length);
        for (uint256 i; i < found.length; ++i) found[i] = address(_predecessors[i].router);
    }

    // ---------------------------------------------------------------- changes

    /// @notice Returns the proposed settings and when they can be applied. That time is 0 if there is no proposal.
    function pendingChange() external view returns (Settings memory wanted, uint64 due) {
        if (_due != 0) return (_proposed, _due);
    }

    /// @notice Announces new settings. An earlier proposal must be applied or cancelled first.
    function proposeChange(address compliance_, address pauser_, uint64 payment, uint64 day, uint64 recipient)
        external
        onlyDisburser
    {
        if (_due != 0) revert ChangePending();
        Settings memory wanted = Settings(compliance_, pauser_, payment, day, recipient);
        _check(wanted);
        _proposed = wanted;
        _due = uint64(block.timestamp) + changeDelay;
        emit ChangeProposed(wanted, _due);
    }

    /// @notice Applies the proposal. The call repeats its values, so that signers see what they put into force.
    function applyChange(address compliance_, address pauser_, uint64 payment, uint64 day, uint64 recipient)
        external
        onlyDisburser
    {
        Settings memory wanted = Settings(compliance_, pauser_, payment, day, recipient);
        if (_due == 0 || keccak256(abi.encode(wanted)) != keccak256(abi.encode(_proposed))) revert NoSuchChange();
        if (block.timestamp < _due) revert ChangeNotDue(_due);
        _settings = wanted;
        _due = 0;
        emit ChangeApplied(wanted);
    }

    /// @notice Withdraws the proposal.
    function cancelChange() external onlyDisburser {
        if (_due == 0) revert NoSuchChange();
        _due = 0;
        emit ChangeCancelled();
    }

    function _check(Settings memory wanted) private pure {
        if (wanted.compliance == address(0) || wanted.pauser == address(0)) revert BadSettings();
        if (wanted.paymentCap == 0 || wanted.dailyCap == 0 || wanted.recipientCap == 0) revert BadSettings();
    }

    // ---------------------------------------------------------------- calls from other routers

    /// @notice Makes the caller this router's twin, once, in a transaction of the account that deployed this router.
    /// A contract's address on TRON depends on its deployment transaction, so neither can be built knowing the other.
    function pair() external {
        if (tx.origin != _deployer || _twin != address(0)) revert NotTwin();
        _twin = msg.sender;
    }

    /// @notice Marks an ID as paid by the twin.
    function record(bytes32 id) external {
        if (msg.sender != _twin) revert NotTwin();
        _record(id);
    }

    /// @notice Ends this pair's payments. A successor calls it during its first payment, which the disburser signed,
    /// so this pair cannot pay an ID after its successor has. The origin's authority stops payments but moves nothing.
    function retire() external {
        if (tx.origin != disburser) revert NotDisburser();
        _retirePredecessors();
        retired = true;
        emit Retired();
    }

    function _record(bytes32 id) internal override {
        if (retired) revert IsRetired();
        if (paid(id)) revert PaidAlready(id);
        _paid[id] = true;
        _retirePredecessors();
    }

    function _retirePredecessors() private {
        for (uint256 i; i < _predecessors.length; ++i) {
            Predecessor memory earlier = _predecessors[i];
            if (earlier.canRetire && !earlier.router.retired()) earlier.router.retire();
        }
    }
}
