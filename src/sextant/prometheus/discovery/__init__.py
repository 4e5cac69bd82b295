"""Finding targets: static lists, files, HTTP, DNS and Kubernetes, and whatever others add.

A kind of discovery is a factory of kind ``"discovery"`` in the registry; its type is what stands before ``_sd_configs``.
Upstream counterpart: Prometheus' ``discovery``.
"""
