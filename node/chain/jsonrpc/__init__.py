"""The Ethereum JSON-RPC API, over HTTP and WebSockets."""
