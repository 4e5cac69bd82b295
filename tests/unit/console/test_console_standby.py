"""The process that stands in for a console until it is opened."""

import os
import socket
import subprocess
import sys

from sextant._tools.console.web import standby


def test_the_first_connection_arms_the_watchdog_before_the_server_runs():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, socket.create_server(("127.0.0.1", 0)) as port:
        manager.bind("")
        environment = os.environ | {"NOTIFY_SOCKET": f"@{manager.getsockname()[1:].decode()}"}
        command = [sys.executable, "-I", "-S", standby.__file__, str(port.fileno()), "/bin/true"]
        with socket.create_connection(port.getsockname()):
            subprocess.run(command, env=environment, pass_fds=[port.fileno()], check=True)
        assert manager.recv(100, socket.MSG_DONTWAIT) == b"WATCHDOG=1"
