"""Which images may run: the ClusterImagePolicy of Sigstore's policy-controller, and the verifier that applies it."""
