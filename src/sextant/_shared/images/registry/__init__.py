"""An OCI registry (distribution specification 1.1).

Promises: acknowledged content is verified, durable and in the audit log; a manifest is accepted only if everything it
references exists. Does not: mirror other registries, or give users different permissions. Upstream counterpart:
distribution's ``registry serve``.
"""
