"""The container runtime, and Docker's Engine API on top of it."""
