"""Reads Compose files into the application model that ``docker compose config --format json`` prints.

Each file is parsed and interpolated (``documents``), brought into long syntax (``schema``), and merged with the files
that it includes, extends or overrides (``loading``). The package knows nothing of Kubernetes.
"""
