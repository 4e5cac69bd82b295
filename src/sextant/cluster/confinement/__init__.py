"""Sandboxing of the components that do not need root privileges, when ``sextant up`` runs as root."""
