"""Envoy configuration from the model, with Istio's resource names."""
