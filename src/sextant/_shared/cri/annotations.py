"""Annotations with which the node agent requests features beyond the CRI from Sextant's runtime.

Other runtimes ignore them.
"""

from collections.abc import Mapping

LOG_MAX_BYTES, LOG_MAX_FILES = "sextant.dev/log-max-bytes", "sextant.dev/log-max-files"
FILLED_MOUNTS = "sextant.dev/filled-mounts"
"""A JSON list of container paths, whose volumes are filled from the image if they are empty."""
SHARED_MOUNTS = "sextant.dev/shared-mounts"
"""A JSON object with the host's user and group id, by container path, that appear there as the container's."""
UNRESTRICTED_MOUNTS = "sextant.dev/unrestricted-mounts"
"""If ``true``: the container may leave files that give privileges in its ``SHARED_MOUNTS``."""
OWN_VOLUMES = "sextant.dev/own-volumes"
"""A JSON object with the directories of volumes, by container path, in which a rootless runtime may change owners."""
OWNED_FILES = "sextant.dev/owned-files"
"""A JSON list of the directories of projected volumes whose files have an owner among the container's users."""
TMPFS_MOUNTS = "sextant.dev/tmpfs-mounts"
"""A JSON object with a list of options by container path. A new tmpfs with those takes the place of the mount there."""
FOLDER_USERS = "sextant.dev/folder-users"
"""The value of the pod's annotation of this name."""
KEPT_LAYER = "sextant.dev/kept-layer"
"""A name for a container's writable layer. All containers that give it have one layer, which goes with the last."""
DIRECT_STREAMS = "sextant.dev/direct-streams"
"""On a sandbox: a container's stdio goes whole to the first client that attaches, and not to its log.

The value is the first size of its terminal, as in ``80x24``, or empty.
"""
DOCKER_SOCKET = "sextant.dev/docker-socket"
"""On a sandbox: ``PATH,...``, where its containers get Docker's API, as a read-only view of their project."""
TERMINATION_LOG = "io.kubernetes.container.terminationMessagePath"
"""The container path of the termination log, under the key that Kubernetes uses."""
NEEDS_HOOKS = "sextant.dev/needs-hooks"
"""On a sandbox that must not start without hooks in the runtime's process: the name of what starts it."""
UNSET_VARIABLES = "SEXTANT_UNSET_VARIABLES"
"""A container's variable that lists those of its image that it does not get."""
EXTENDED_VARIABLES = "SEXTANT_EXTENDED_VARIABLES"
"""A container's variable that lists others, in each of which ``$(ITS_NAME)`` stands for the image's value."""


def log_limits(annotations: Mapping[str, str]) -> list[int]:
    """Return the container log rotation limits in the annotations as [max bytes, max files], or [] if not set.

    The runtime then rotates the log itself.
    """
    values = [annotations.get(key, "") for key in (LOG_MAX_BYTES, LOG_MAX_FILES)]
    return list(map(int, values)) if all(map(str.isdecimal, values)) else []
