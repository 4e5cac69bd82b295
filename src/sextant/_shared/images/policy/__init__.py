"""Image admission policy: the ClusterImagePolicy of Sigstore's policy-controller, and its verifier."""
