"""The engine has one set of names, and two projects may want the same one."""

import hashlib

from sextant._tools.compose.engine.project import Project


def with_suffix(project: Project, name: str) -> str:
    """Return what the project uses in place of a name that is taken."""
    return f"{name}-{hashlib.sha256('/'.join(project.place or ()).encode()).hexdigest()[:6]}"
