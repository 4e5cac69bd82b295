"""Replacing a cluster's keys, and bringing the new ones to its other machines."""
