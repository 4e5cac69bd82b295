"""What happens to an object: the verbs, the rules of metadata and deletion, and the table of served resources.

Nothing here knows HTTP. Upstream counterpart: apiserver/pkg/registry/generic.
"""
