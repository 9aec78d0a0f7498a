"""The Kademlia DHT: routing table, lookups, and values stored for other nodes."""
