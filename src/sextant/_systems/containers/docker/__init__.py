"""Docker's model of a container, and the Engine API on it. Upstream counterpart: moby's daemon.

A container is a record in the cluster, and each of its runs is a pod on this node. The engine runs in the node's
process, where it reaches the runtime's images, layers and processes. ``model`` has the rules without I/O, which
Compose's translation uses too. ``api`` has the routes, and each other folder the service of one subject.

Does not: serve Swarm, plug-ins or BuildKit's protocol, or touch pods that it has not made.
"""
