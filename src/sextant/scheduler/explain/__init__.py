"""Questions to the scheduler: why a pod is where it is, and what would happen if the cluster changed."""
