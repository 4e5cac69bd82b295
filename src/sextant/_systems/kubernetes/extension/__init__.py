"""Extension API servers in Python: serve an API group whose objects are stored anywhere.

A function that lists objects becomes a resource with get, list, watch, selectors, pagination, tables, discovery and
OpenAPI. Upstream counterpart: k8s.io/apiserver as sample-apiserver uses it.
"""

from sextant._systems.kubernetes.extension.group import ApiGroup, Call, Object, Source
from sextant._systems.kubernetes.extension.program import main
from sextant._systems.kubernetes.extension.server import ExtensionServer, ServerOptions
from sextant._systems.kubernetes.extension.serving import Mounted, can_mount

__all__ = ["ApiGroup", "Call", "ExtensionServer", "Mounted", "Object", "ServerOptions", "Source", "can_mount", "main"]
