"""``sextant test --local IMAGE=PROGRAM``: containers of a simulated node that run as processes of this machine.

The node's pod workers decide when a container starts, what its variables are, and what its probes mean. Below them:

- ``programs`` is what the command line asked for, and ``policy`` is what an object may add to that;
- ``kubelet``, ``runtime`` and ``volumes`` replace their simulated counterparts for the matching containers;
- ``launch`` prepares a ``process``, which ``namespaces`` gives its paths and its pod's ``network``;
- ``probes`` carries out its probes and hooks;
- ``pods`` is the cluster's side: the routes to the pods, and an ``access`` to the API server for each program.
"""
