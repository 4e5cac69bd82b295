"""Exec, attach and port-forward, over WebSocket and SPDY. Upstream counterpart: k8s.io/cri-streaming."""
