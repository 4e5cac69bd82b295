"""Sidecar injection: the containers, Envoy's bootstrap, traffic capture and the proxy image."""
