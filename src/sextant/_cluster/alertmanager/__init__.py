"""Runs the real Alertmanager as a system of the cluster, and checks that it delivers."""
