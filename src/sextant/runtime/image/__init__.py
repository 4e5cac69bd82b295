"""Images on this machine: how they arrive, what they are called, and the snapshots they unpack to."""
