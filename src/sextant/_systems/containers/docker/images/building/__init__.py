"""``POST /build``: Docker's classic builder, on Sextant's Dockerfile builds with buildah.

A build runs in a ``worker`` process, so that it neither blocks the node nor grows it. The two exchange JSON lines:

1. The ``session`` sends a ``Job``.
2. The worker asks ``{"base": NAME}`` for each base image, and is answered with a descriptor in the node's content
   store. Only the session pulls, so image policies apply, and no login reaches the builder.
3. The worker sends ``{"line": TEXT}`` for each line of output, and ends with ``{"image": DIGEST, "parent": NAME}``,
   which names a manifest in the build cache, or with ``{"error": TEXT, "status": CODE}``.

The worker keeps the cache locked until its input ends. That also cancels a build, as when the node is killed.
"""
