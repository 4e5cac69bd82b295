"""A drop-in replacement for kube-scheduler, with its flags and secure port."""
