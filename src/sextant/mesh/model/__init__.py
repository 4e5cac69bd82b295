"""What the mesh knows: objects, and the services, workloads and policies derived from them. Pure."""
