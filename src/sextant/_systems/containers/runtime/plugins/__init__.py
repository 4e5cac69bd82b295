"""The runtime as a graph of plug-ins. Upstream counterpart: containerd's ``plugin`` and ``plugins`` packages."""
