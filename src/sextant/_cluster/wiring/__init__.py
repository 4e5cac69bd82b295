"""Derives each system's configuration and credentials from the cluster's settings and flags."""
