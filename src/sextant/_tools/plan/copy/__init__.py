"""The simulated copy of a cluster: its objects, its workers, and stand-ins for what cannot be copied."""
