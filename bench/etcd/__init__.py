"""The store, beside etcd."""
