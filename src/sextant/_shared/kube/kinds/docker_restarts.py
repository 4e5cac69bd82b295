"""Docker's restart policies, ``stop`` and ``start``, as annotations of a pod. No I/O.

Kubernetes replaces a Deployment's pod that ends, and cannot stop one. With these annotations the pod stays, with its
address, log and exit code, and only its containers stop and start. The node and its clients apply the same rule to the
annotations, the exit code and the restart count, so neither keeps a state. Upstream counterpart: moby's
``restartmanager``.
"""

import re

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.kinds.docker_annotations import (
    RESTART,
    START_RUNS,
    STOPPED,
    annotation,
    listed_names,
    seconds_in,
)

POLICY = re.compile(r"no|on-failure(?::(?P<retries>[1-9][0-9]{0,8}))?")
_RUN = re.compile(r"(?P<container>[^=]+)=(?P<count>[0-9]{1,9})")


def is_stopped(pod: JSONMapping) -> bool:
    return seconds_in(pod, STOPPED) is not None


def requested_run(pod: JSONMapping, container: str) -> int:
    """Return the restart count of the last run of a container that a user has asked for."""
    entries = map(_RUN.fullmatch, listed_names(pod, START_RUNS))
    return next((int(entry["count"]) for entry in entries if entry and entry["container"] == container), 0)


def stays_exited(pod: JSONMapping, container: str, exit_code: int, restart_count: int) -> bool:
    """Whether the annotations keep an app container that has exited from starting again."""
    if is_stopped(pod):
        return True
    policy = POLICY.fullmatch(annotation(pod, RESTART))
    if not policy:
        return False
    retries = restart_count - requested_run(pod, container)
    if retries < 0:
        return False
    if policy[0] == "no" or exit_code == 0:
        return True
    return policy["retries"] is not None and retries >= int(policy["retries"])
