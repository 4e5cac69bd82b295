"""What the engine tells the API server, through the kubelet's port. See ``kinds.docker_inventory``."""
