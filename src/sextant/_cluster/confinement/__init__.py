"""Sandboxing of the systems that do not need root privileges, when ``sextant up`` runs as root."""
