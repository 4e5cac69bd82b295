"""The default ``fsGroupChangePolicy`` for volumes that an earlier release may have used.

Release 0.1.0 defaulted to OnRootMismatch, and PostgreSQL does not start once its directory is open to the group.
Release 0.2.0 defaulted to Always, as Kubernetes does, and a pod may need that to reach files that others wrote.
``ON_GROUP_MISMATCH`` serves both: it is Always, except for the pod's own files that already have the group.
"""

from sextant._shared.foundation.formats.jsonio import JSONMapping

ON_GROUP_MISMATCH = "OnGroupMismatch"


def with_earlier_default(pod: JSONMapping) -> JSONMapping:
    """Return a copy of the pod that has the policy ``ON_GROUP_MISMATCH``, unless it names one."""
    security = {"fsGroupChangePolicy": ON_GROUP_MISMATCH, **(pod["spec"].get("securityContext") or {})}
    return {**pod, "spec": {**pod["spec"], "securityContext": security}}


def sole_user(pod: JSONMapping) -> int | None:
    """Return the user of all of a pod's containers. None if they differ, or are root or the image's, who may switch."""
    default = (pod["spec"].get("securityContext") or {}).get("runAsUser")
    containers = pod["spec"].get("containers") or ()
    users = {(container.get("securityContext") or {}).get("runAsUser", default) for container in containers}
    return (users.pop() or None) if len(users) == 1 else None
