"""The changes that a plan can rehearse: manifests, a Helm release, a drain and the loss of a zone."""
