"""Node-pressure eviction. Upstream counterpart: kubelet's ``eviction`` package."""
