"""Sextant: the six core systems of the cloud-native stack in one Python package.

Importing this package costs nothing: no third-party module is loaded until a system is used.
"""

__version__ = "0.5.0"
