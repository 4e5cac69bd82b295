"""Authorization: RBAC, the node authorizer and privilege escalation prevention.

Access is denied by default. Decisions use the watch cache, so a new binding takes effect as soon as it is written.
Upstream counterpart: plugin/pkg/auth/authorizer and pkg/registry/rbac.
"""
