"""Read-only access to the state after a payload: accounts and simulated contract calls."""

from typing import Any, Final, NamedTuple

from consensus.ids import Address
from node.chain.execution.genesis import GAS_LIMIT

CALL_GAS: Final = GAS_LIMIT


class ContractCallResult(NamedTuple):
    """The result of a simulated call."""

    ok: bool
    output: bytes
    gas_used: int


class StateView:
    """The state after a block. Changes made by calls are discarded."""

    def __init__(self, vm: Any) -> None:
        self._vm = vm

    def balance(self, address: Address) -> int:
        """Return an account's balance in wei."""
        balance: int = self._vm.state.get_balance(address)
        return balance

    def nonce(self, address: Address) -> int:
        """Return an account's nonce."""
        nonce: int = self._vm.state.get_nonce(address)
        return nonce

    def code(self, address: Address) -> bytes:
        """Return an account's code."""
        code: bytes = self._vm.state.get_code(address)
        return code

    def storage(self, address: Address, slot: int) -> int:
        """Return a word of an account's storage."""
        value: int = self._vm.state.get_storage(address, slot)
        return value

    def call(
        self, sender: Address, to: Address, data: bytes, gas: int = CALL_GAS, value: int = 0
    ) -> ContractCallResult:
        """Simulate a contract call."""
        state = self._vm.state
        before = state.snapshot()
        made = self._vm.execute_bytecode(
            origin=sender, gas_price=0, gas=gas, to=to, sender=sender, value=value, data=data, code=self.code(to)
        )
        state.revert(before)
        return ContractCallResult(not made.is_error, bytes(made.output), made.get_gas_used())
