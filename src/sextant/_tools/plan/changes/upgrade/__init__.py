"""A cluster upgrade: the APIs that go, and the replacement of all nodes."""
