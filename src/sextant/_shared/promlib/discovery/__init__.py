"""Service discovery: static, file, HTTP, DNS, Kubernetes and plug-ins.

Each mechanism is a factory of kind ``"discovery"`` in the registry; its type is the prefix of its ``_sd_configs`` key.
Upstream counterpart: Prometheus' ``discovery``.
"""
