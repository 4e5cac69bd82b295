"""Least privilege for the systems that need no root, under a ``sextant up`` that runs as root."""
