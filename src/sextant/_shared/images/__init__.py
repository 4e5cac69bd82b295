"""Container images and OCI artifacts: their format, storage, transfer, signatures and the policy that admits them.

Promises: content is checked against its digest before anything reads it; a verification that cannot be completed fails.
Does not: unpack or run an image, or talk to a Kubernetes API server.
Upstream counterpart: go-containerregistry, distribution, cosign and sigstore's policy-controller.
"""
