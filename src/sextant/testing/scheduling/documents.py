"""Nodes and pods for tests of scheduler plug-ins."""

from sextant._tools.testkit.scheduling.documents import node_document, pod_document, register_node

__all__ = ["node_document", "pod_document", "register_node"]
