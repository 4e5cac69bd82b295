"""The ``k8s_leader_elector`` extension: leader election among collectors through a Kubernetes Lease."""
