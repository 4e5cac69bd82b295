"""Serves the network flows that the nodes have recorded."""
