"""Unpacking layers: decompression, tar parsing, and extraction confined to the target directory.

Promises: no archive can write outside the target; the diff id is verified before the layer is used; whiteouts become
overlayfs whiteouts; owners, modes, times, extended attributes and sparse holes are kept. Does not: read lower layers;
each layer has its own directory, so layers unpack in parallel. Upstream counterpart: containerd's archive and diff
packages.
"""
