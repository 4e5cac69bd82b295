"""etcd from Python."""
