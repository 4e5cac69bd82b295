"""Builds a Dockerfile with the BuildKit of the local cluster's engine, through its client ``buildctl``.

BuildKit gets the inputs that buildah gets, so that a project builds with either:

- Its base images are those of the build cache, passed as named contexts. BuildKit pulls none of them itself.
- ``adaptation`` gives each ``RUN`` this machine's settings as secrets, which reach neither the image nor a cache.
- With root, ``RUN`` has the machine's network.

``build`` runs the client, and ``transcript`` shortens its output. The engine hard-links the result's blobs into the
build cache, so nothing is copied, and the node has no new image until the caller delivers it.
"""
