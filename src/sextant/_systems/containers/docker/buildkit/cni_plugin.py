"""The CNI plug-in of BuildKit's steps, which leaves the work to the engine: ``python3 -I -S cni_plugin.py SOCKET``.

It posts the command, the namespace's ID and its path as three lines to the relay, and prints the answer.
"""

import os
import socket
import sys

_SECONDS = 120


def main(address: str) -> int:
    sys.stdin.buffer.read()
    body = b"\n".join(os.environb.get(name, b"") for name in (b"CNI_COMMAND", b"CNI_CONTAINERID", b"CNI_NETNS"))
    head = b"POST /cni HTTP/1.1\r\nHost: engine\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(body)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_SECONDS)
        connection.connect(address)
        connection.sendall(head + body)
        reply = connection.makefile("rb").read()
    sys.stdout.buffer.write(reply.partition(b"\r\n\r\n")[2])
    return 0 if reply.startswith(b"HTTP/1.1 200") else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
