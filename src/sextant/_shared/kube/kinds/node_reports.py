"""How the ports that a rootless node has on loopback reach the status of Services: docs/format/node.md."""

from typing import Final

LOCAL_REPORT_ANNOTATION: Final = "sextant.dev/local-ports.v1"
"""The ``NodeReport`` of a node whose machine does not reach cluster IPs. Its grants list the local ports."""
ASSIGNED_LOCALLY: Final = "AssignedLocally"
"""The reason of the condition that marks a Service's loopback address as the bundled controller's."""
