"""The etcd-compatible key-value store: durable, linearizable and watchable.

An acknowledged write survives kill -9 and power loss, and nothing can be read or watched before it is durable. There is
no replication; for that, use a real etcd cluster behind the same Engine interface. Upstream counterpart: etcd.
"""
