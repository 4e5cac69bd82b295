"""Persistent volume controllers: binding, attachment, protection and local provisioning.

Static and provisioned volumes are bound one-to-one to matching claims, and a claim in use is not deleted. Formatting,
attaching and deleting the storage is left to drivers and nodes. Upstream counterpart: pkg/controller/volume.
"""
