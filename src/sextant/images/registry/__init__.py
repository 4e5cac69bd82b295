"""A registry by the OCI distribution specification 1.1.

Promises: what it acknowledges is verified, durable and in the audit log; a manifest is accepted only with all that it names.
Does not: mirror other registries, or give users different rights.
Upstream counterpart: distribution's ``registry serve``.
"""
