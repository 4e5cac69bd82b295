"""Dockerfiles for projects that have none: Go, Java, Node.js and static sites."""

from sextant._tools.project.sources.languages.detection import generate_dockerfile
from sextant._tools.project.sources.languages.template import GeneratedDockerfile

__all__ = ["GeneratedDockerfile", "generate_dockerfile"]
