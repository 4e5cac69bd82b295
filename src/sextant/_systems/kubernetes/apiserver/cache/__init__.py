"""The watch cache of each resource, and the lists and watches served from it."""
