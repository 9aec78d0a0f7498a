"""Makes the private Tor network of the component tests available to the system tests."""

from tests.node.tor.conftest import private_tor

__all__ = ["private_tor"]
