"""The container runtime, beside containerd."""
