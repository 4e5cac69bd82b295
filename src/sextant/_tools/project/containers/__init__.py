"""What a Compose service means as a Docker container, and the rules that hold for containers and workloads alike."""
