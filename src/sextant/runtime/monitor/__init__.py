"""The pod monitor: parent of a pod's containers, owner of their standard streams and of their exit status.

``main.py`` is started by file path with ``python3 -I -E -S``: standard library only, small, and it survives the daemon
that started it, also a ``kill -9`` of it. It reads DIRECTORY/monitor.json, prepares the pod's namespaces, detaches, and
serves DIRECTORY/monitor.sock until told to shut down.

Promises: a container's pipe is read whatever happens to the log file or to attached clients; an exit status is on disk
before anybody is told of it; a slow client loses its connection, never output of others.
Does not: decide anything; the daemon tells it which program to run and when to signal.
Upstream counterpart: containerd-shim-runc-v2, and conmon.
"""
