"""ClusterImagePolicy in a cluster: its definition, the admission rules, and the copy that each node's runtime reads.

Promises: a policy that cannot be read or checked refuses; the digest that was verified is the one that runs.
Does not: stop what already runs when a policy changes.
Upstream counterpart: sigstore's policy-controller.
"""
