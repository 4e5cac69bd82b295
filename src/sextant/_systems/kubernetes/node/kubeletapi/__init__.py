"""The kubelet API: logs, exec, attach and port-forward for the API server."""
