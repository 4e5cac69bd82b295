"""The pod monitor (shim): the parent of a pod's containers, which holds their stdio and exit status.

``main.py`` is run by path with ``python3 -I -E -S``. It uses only the standard library and survives the runtime daemon,
even after ``kill -9``. It reads DIRECTORY/monitor.json, creates the pod's namespaces, daemonises, and serves
DIRECTORY/monitor.sock until told to shut down.

Promises: container output is drained even if the log file or attached clients fail; an exit status is written to disk
before it is reported; a slow client is disconnected without affecting others, unless it asked to be waited for.
Does not: make decisions; the daemon says what to run and when to signal.
Upstream counterpart: containerd-shim-runc-v2, and conmon.
"""
