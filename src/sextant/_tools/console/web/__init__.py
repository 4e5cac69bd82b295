"""The console's server: sign-in, and proxies to the APIs that the views in ``assets`` call.

It has no credentials of its own. Every request to Kubernetes carries those of the signed-in user.
"""
