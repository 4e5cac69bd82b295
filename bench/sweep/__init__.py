"""The sweep: each feature on inputs of three sizes, to find a cost that grows faster than its job."""
