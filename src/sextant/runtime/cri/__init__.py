"""The CRI's RuntimeService and ImageService, over messages as dictionaries; ``sextant.cri`` puts them on the wire.

Upstream counterpart: containerd's internal/cri/server.
"""
