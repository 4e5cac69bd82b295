"""``sextant plan``: rehearses a change on a simulated copy of a cluster, and reports its consequences."""
