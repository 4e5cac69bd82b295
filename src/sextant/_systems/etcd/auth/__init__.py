"""etcd's authentication and role-based access control.

An unauthorized request has no effect and reveals nothing. Changes take effect only once they are durable. JWT tokens
are not supported. Upstream counterpart: etcd's ``server/auth``.
"""
