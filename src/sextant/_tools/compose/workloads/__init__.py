"""Lets everyday commands, such as ``ps``, ``logs``, ``exec`` and ``down``, reach the workloads of ``dev``.

Nothing here creates or changes a workload. The work is done by coroutines that get a ``cluster.Session``, and that
``backend`` calls from the commands' threads.
"""
