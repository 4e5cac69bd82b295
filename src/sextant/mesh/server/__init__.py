"""The running control plane: admission and updates of proxies, and the ports through which everything is reached."""
