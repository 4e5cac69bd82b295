"""Finds the pods, containers, ports, nodes and services of a cluster, for `receiver_creator`."""
