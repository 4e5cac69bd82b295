"""The running control plane: authentication of proxies, configuration pushes, and the servers."""
