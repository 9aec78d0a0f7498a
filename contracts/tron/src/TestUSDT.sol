// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

/// @notice A valueless token that behaves like USDT on TRON (TetherToken, TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6t):
/// `transfer` returns false on success, reverts carry no message, a frozen account can receive but not send, and the
/// owner can pause the token, turn on a fee, destroy frozen funds and replace the contract.
contract TestUSDT {
    event Transfer(address indexed from, address indexed to, uint256 value);
    event Approval(address indexed owner, address indexed spender, uint256 value);
    event AddedBlackList(address indexed account);
    event RemovedBlackList(address indexed account);
    event DestroyedBlackFunds(address indexed account, uint256 balance);
    event Issue(uint256 amount);
    event Redeem(uint256 amount);
    event Deprecate(address successor);
    event Params(uint256 basisPoints, uint256 maximumFee);
    event Pause();
    event Unpause();

    string public constant name = "Test USDT, without value";
    string public constant symbol = "USDT";
    uint8 public constant decimals = 6;

    address public immutable owner;
    uint256 public totalSupply;
    bool public paused;
    bool public deprecated;
    TestUSDT public upgradedAddress;
    uint256 public basisPointsRate;
    uint256 public maximumFee;
    mapping(address account => mapping(address spender => uint256)) public allowance;
    mapping(address account => bool) public isBlackListed;
    mapping(address account => uint256) private _balances;
    address private _legacy;

    modifier onlyOwner() {
        _checkOwner();
        _;
    }

    constructor(uint256 supply) {
        (owner, totalSupply) = (msg.sender, supply);
        _balances[msg.sender] = supply;
        emit Transfer(address(0), msg.sender, supply);
    }

    function balanceOf(address account) public view returns (uint256) {
        return deprecated ? upgradedAddress.balanceOf(account) : _balances[account];
    }

    function transfer(address to, uint256 value) external returns (bool) {
        require(!paused && !isBlackListed[msg.sender]);
        if (deprecated) return upgradedAddress.transferByLegacy(msg.sender, to, value);
        _move(msg.sender, to, value);
        return false;
    }

    /// @notice Needs no allowance for a value of 0, so anyone can log a transfer from any account.
    function transferFrom(address from, address to, uint256 value) external returns (bool) {
        uint256 allowed = allowance[from][msg.sender];
        require(!paused && !deprecated && !isBlackListed[from] && value <= allowed);
        if (allowed < type(uint256).max) allowance[from][msg.sender] = allowed - value;
        _move(from, to, value);
        return true;
    }

    function approve(address spender, uint256 value) external returns (bool) {
        require(!paused && !deprecated);
        allowance[msg.sender][spender] = value;
        emit Approval(msg.sender, spender, value);
        return true;
    }

    function getBlackListStatus(address account) external view returns (bool) {
        return isBlackListed[account];
    }

    function addBlackList(address account) external onlyOwner {
        isBlackListed[account] = true;
        emit AddedBlackList(account);
    }

    function removeBlackList(address account) external onlyOwner {
        isBlackListed[account] = false;
        emit RemovedBlackList(account);
    }

    /// @notice Empties a frozen account. This is the only change of a balance that has no `Transfer` event.
    function destroyBlackFunds(address account) external onlyOwner {
        require(isBlackListed[account]);
        uint256 balance = balanceOf(account);
        _balances[account] = 0;
        totalSupply -= balance;
        emit DestroyedBlackFunds(account, balance);
    }

    function issue(uint256 amount) external onlyOwner {
        totalSupply += amount;
        _balances[owner] += amount;
        emit Issue(amount);
        emit Transfer(address(0), owner, amount);
    }

    function redeem(uint256 amount) external onlyOwner {
        totalSupply -= amount;
        _balances[owner] -= amount;
        emit Redeem(amount);
        emit Transfer(owner, address(0), amount);
    }

    function pause() external onlyOwner {
        require(!paused);
        paused = true;
        emit Pause();
    }

    function unpause() external onlyOwner {
        require(paused);
        paused = false;
        emit Unpause();
    }

    /// @notice Sets the transfer fee: in basis points, below 20, and its maximum in whole USDT, below 50.
    function setParams(uint256 basisPoints, uint256 most) external onlyOwner {
        require(basisPoints < 20 && most < 50);
        (basisPointsRate, maximumFee) = (basisPoints, most * 10 ** decimals);
        emit Params(basisPoints, maximumFee);
    }

    /// @notice Forwards `balanceOf` and `transfer` to a successor, which then emits the events. USDT also forwards
    /// the functions for allowances and the supply.
    function deprecate(TestUSDT successor) external onlyOwner {
        require(address(successor) != address(0));
        (deprecated, upgradedAddress) = (true, successor);
        emit Deprecate(address(successor));
    }

    /// @notice Lets this token act as the successor of another. USDT has no such function.
    function setLegacy(address legacy) external onlyOwner {
        _legacy = legacy;
    }

    function transferByLegacy(address from, address to, uint256 value) external returns (bool) {
        require(msg.sender == _legacy);
        _move(from, to, value);
        return true;
    }

    function _checkOwner() private view {
        require(msg.sender == owner);
    }

    function _move(address from, address to, uint256 value) private {
        require(to != address(0) && value <= _balances[from]);
        uint256 fee = value * basisPointsRate / 10_000;
        if (fee > maximumFee) fee = maximumFee;
        _balances[from] -= value;
        _balances[to] += value - fee;
        emit Transfer(from, to, value - fee);
        if (fee > 0) {
            _balances[owner] += fee;
            emit Transfer(from, owner, fee);
        }
    }
}
