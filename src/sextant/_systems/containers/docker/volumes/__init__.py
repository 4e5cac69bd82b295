"""Volumes of the driver ``local``, and the mounts of containers. Upstream counterpart: moby's ``volume``."""
