"""etcd's v3 API on top of an engine, as gRPC services and as JSON.

Messages, codes and error texts are etcd's, so etcdctl and etcd's clients work unchanged, and every request is
authorized. There is only one member, and JWT is not supported. Upstream counterpart: etcd's ``v3rpc``.
"""
