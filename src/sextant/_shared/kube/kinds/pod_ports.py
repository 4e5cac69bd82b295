"""The ports in a pod that are not its application's."""

FIRST_EPHEMERAL_PORT = 32768
"""From here on Linux picks the ports of sockets that ask for none."""
TOOL_PORTS = (2345, 5005, 5678, 9003, 9229, 9230, 24678, 35729, 40000)
"""The usual ports of debuggers and live reloaders."""
DEBUG_PORT_ANNOTATION = "debug.sextant.dev/port-"
"""With a port appended, a pod annotation that names the container whose debugger listens there."""
RELAYS_VARIABLE = "SEXTANT_LOCALHOST"
"""Tells the supervisor of ``dev`` to relay ports of the pod's loopback, as in ``5433:db:5432 6379:cache:6379``."""
