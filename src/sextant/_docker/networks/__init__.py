"""Docker's networks. Upstream counterpart: moby's ``libnetwork`` with its bridge driver.

A network is a Linux bridge, and a running container has a veth pair for each of its endpoints. These take the place of
the pod network, so the engine's containers and the cluster's other pods do not reach each other.

``network``, ``ipam``, ``endpoints``, ``names`` and ``rules`` do no I/O. ``bridges``, ``ports``, ``resolver`` and
``etc_files`` change the machine. ``catalog`` keeps the networks, ``sandboxes`` the state of running containers, and
``service`` is what the rest of the engine calls.
"""
