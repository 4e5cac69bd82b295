"""Workload identity: the mesh's certificate authority and caller authentication. Upstream counterpart: Citadel."""
