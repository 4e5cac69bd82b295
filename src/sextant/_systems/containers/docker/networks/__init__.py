"""Docker's networks. Upstream counterpart: moby's ``libnetwork`` with its bridge driver.

A network is a Linux bridge, and a running container has a veth pair for each of its endpoints. These take the place of
the pod network, and only a project's containers are routed to and from the cluster's other pods.

``network``, ``ipam``, ``endpoints``, ``names`` and ``rules`` do no I/O. ``bridges``, ``resolver``, ``etc_files``
and ``ports``, with ``port_rights``, ``listeners`` and ``loans``, change the machine.
``catalog`` keeps the networks, ``sandboxes`` the state of running containers, and ``service`` is what the rest
of the engine calls. ``build_steps`` connects the steps of builds.
"""
