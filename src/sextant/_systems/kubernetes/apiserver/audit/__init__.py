"""Audit logging of requests and responses as audit.k8s.io/v1 events."""
