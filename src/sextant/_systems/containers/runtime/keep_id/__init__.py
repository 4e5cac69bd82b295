"""Lets a container's user stand for the machine's user on a rootless node. Upstream counterpart: Podman's ``keep-id``.

On such a node the machine's user is root, so only a container's root owns that user's files, and no mount can be
idmapped. A container with another user therefore gets a nested user namespace, in which that user and root have
exchanged their ids. It is the *kept user*. The same exchange is made in all else that the container sees, so that
nothing but the machine's folders looks different: in a copy of its image's layers, in its writable layer, and in its
volumes. A volume records its kept user, and the containers that mount it later get the same namespace.

``ids`` has the exchange, ``trees`` applies it to files, ``namespace`` changes the OCI spec, and ``pause`` is the init
process. In ``runtime.pods``, ``_kept_user_choice`` decides which user is kept, and ``_kept_users`` does all that for a
new container.
"""
