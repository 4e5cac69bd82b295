"""The audit log: who asked for what, and what they were answered, as audit.k8s.io/v1 events."""
