"""The Node object: registration, capacity and heartbeats."""
