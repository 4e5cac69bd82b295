"""A project in the cluster: applying its objects, their rollout, ports and logs."""
