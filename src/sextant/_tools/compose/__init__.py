"""``sextant compose``: Docker Compose's commands, on the engine's containers or on Kubernetes workloads."""
