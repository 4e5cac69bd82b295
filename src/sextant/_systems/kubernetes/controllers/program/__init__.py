"""A drop-in replacement for kube-controller-manager, with its flags and secure port."""
