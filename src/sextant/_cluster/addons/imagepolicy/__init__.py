"""ClusterImagePolicy support: the CRD, the admission plugins, and the copy that each node's runtime reads.

A policy that cannot be read or checked denies the image, and the digest that was verified is the one that runs. Running
containers are not stopped when a policy changes. Upstream counterpart: sigstore's policy-controller.
"""
