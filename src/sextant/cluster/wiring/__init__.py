"""Derives each component's configuration and credentials from the cluster's settings and flags."""
