"""The generic registry: verbs, metadata and deletion rules, and the table of served resources.

Independent of HTTP. Upstream counterpart: apiserver/pkg/registry/generic.
"""
