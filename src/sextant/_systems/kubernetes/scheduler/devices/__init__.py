"""Dynamic resource allocation: chooses devices from ResourceSlices for ResourceClaims. No I/O, clock or randomness.

``slices`` and ``claims`` parse the API's objects, ``search`` solves one node's problem, ``offers`` states that problem
for each node, and ``manager`` keeps the cluster's state. Upstream counterpart: k8s.io/dynamic-resource-allocation.
"""
