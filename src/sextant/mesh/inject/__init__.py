"""Proxies for pods: the containers, Envoy's bootstrap, traffic capture, and the image."""
