"""OpenAPI documents of all served resources: v3 per group version, and v2 as a single document.

Documents are generated on demand and follow the registry. The hash in a v3 URL identifies its content. Connect bodies
(exec, proxy) and non-resource paths are not described. Upstream counterpart: kube-openapi.
"""
