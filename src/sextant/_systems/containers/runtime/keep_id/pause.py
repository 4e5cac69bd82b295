"""Makes a kept user's namespace with a shared PID namespace in it: ``pause.py POD_PID_NAMESPACE CONFIG``.

A nested user namespace cannot join its pod's PID namespace, whose pause process is the init of ``init: true``. So the
container gets a pause process of its own. That is a member of the pod's PID namespace too, and so ends with the pod.
``CONFIG`` is the argument of ``make_namespaces``, as JSON.
"""

import json
import os
import signal
import sys

if __name__ == "__main__":  # isolated mode knows no package path
    sys.path.insert(0, __file__.rpartition("/sextant/")[0])

from sextant._systems.containers.runtime.monitor.namespaces import CLONE_FLAGS, LIBC, check, make_namespaces

_CHECK_SECONDS = 120


def _exit_if_alone(*_: object) -> None:
    """End the pause process of a container that has ended, as its pod may restart it many times."""
    try:
        os.kill(-1, 0)
    except ProcessLookupError:
        os._exit(0)


def main(pod_namespace: str, config: str) -> None:
    check(LIBC.setns(os.open(pod_namespace, os.O_RDONLY), CLONE_FLAGS["pid"]), "enter the pod's PID namespace")
    signal.signal(signal.SIGALRM, _exit_if_alone)
    os.register_at_fork(after_in_child=lambda: signal.setitimer(signal.ITIMER_REAL, _CHECK_SECONDS, _CHECK_SECONDS))
    make_namespaces(json.loads(config))


if __name__ == "__main__":
    main(*sys.argv[1:])
