"""The OCI image format as values: references, descriptors, manifests, platforms, and a writer of image layouts.

Promises: pure functions over bytes and dicts; what does not follow the format is refused with the offending value.
Does not: open sockets or know the content store.
Upstream counterpart: opencontainers/image-spec and distribution/reference.
"""
