"""The process that forks the workers. Starting Python would take several times as long as a small copy.

Its input is a socket. Each message has a worker's three streams and its lifeline: a pipe whose closing kills it.
It never enters a view, and ends when it has been idle for a minute.
"""

import fcntl
import os
import signal
import socket
from collections.abc import Sequence

from sextant._systems.containers.docker.files import worker

_IDLE_SECONDS = 60
_DESCRIPTORS = 4


def main() -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    requests = socket.socket(fileno=os.dup(0))
    requests.settimeout(_IDLE_SECONDS)
    while True:
        try:
            message, descriptors, _, _ = socket.recv_fds(requests, 1, _DESCRIPTORS)
        except TimeoutError:
            requests.shutdown(socket.SHUT_RD)  # a request that has just come is still served, and later ones fail
            continue
        if not message:
            return
        if os.fork() == 0:
            try:
                requests.close()
                _take_over(descriptors)
                worker.main()
            finally:
                os._exit(0)
        for descriptor in descriptors:
            os.close(descriptor)


def _take_over(descriptors: Sequence[int]) -> None:
    *streams, lifeline = descriptors
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)


if __name__ == "__main__":
    main()
