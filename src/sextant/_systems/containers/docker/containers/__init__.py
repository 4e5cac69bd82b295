"""The lifecycle of containers. Upstream counterpart: moby's ``daemon`` package.

``creation`` makes and removes a container's record and files. ``launch`` turns one start into one pod. ``supervisor``
has the states from there on: signals, exits, restart policies, and recovery. ``views`` and ``listing`` only read.
"""
