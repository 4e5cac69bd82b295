"""A mesh of local proxies."""

from sextant._tools.testkit.mesh import PATIENCE_SECONDS, Answer, LocalMesh, MeshError

__all__ = ["PATIENCE_SECONDS", "Answer", "LocalMesh", "MeshError"]
