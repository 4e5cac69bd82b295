"""The kubelet API: logs, exec, attach and port-forward, as the API server asks for them."""
