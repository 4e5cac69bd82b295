"""Authentication: client certificates, service-account, static, bootstrap and OIDC tokens, and impersonation.

An invalid credential gets 401 and is never downgraded to anonymous. Bound tokens are checked against the live objects
they are bound to. Upstream counterpart: k8s.io/apiserver authentication.
"""
