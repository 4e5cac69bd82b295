"""The CRI RuntimeService and ImageService. Messages are dictionaries, which ``cri`` serialises.

Upstream counterpart: containerd's internal/cri/server.
"""
