"""The rootless node: the usual agent and runtime inside a user namespace.

Promises: containers survive a restart of the node's process, as with root; everything in the namespaces ends with their
init process. Does not: enforce resource limits, or route from the host to pods and Services other than through
forwarded ports.
"""
