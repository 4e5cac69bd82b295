"""The rootless node: the usual agent and runtime inside a user namespace.

Promises: containers survive a restart of the node's process, as with root; everything in the namespaces ends with their
init process; resource limits hold where systemd delegates cgroups. Does not: route from the host to pods and Services.
The cluster's systems reach them through the socket broker, and other programs through forwarded ports.
"""
