"""The first lock file of a generated project: the versions that this installation has, so that no index is needed."""

import re
from collections.abc import Iterable
from importlib import metadata

_NAME = re.compile(r"[\w.-]+")
_NOT_IN_AN_IMAGE = re.compile(r"""extra *==|== *['"](win32|darwin|Windows|Darwin)['"]|python(_full)?_version *<""")
"""Markers that are false for a plain installation on Linux and a current Python."""


def installed_versions(requirements: Iterable[str]) -> list[str]:
    """Return ``name==version`` for the ``requirements`` and for all that they need, in the order of their names."""
    versions: dict[str, str] = {}
    pending = list(requirements)
    while pending:
        requirement = pending.pop()
        name = re.sub(r"[_.]", "-", _NAME.findall(requirement)[0].lower())
        if name not in versions and not _NOT_IN_AN_IMAGE.search(requirement):
            distribution = metadata.distribution(name)
            versions[name] = distribution.version
            pending += distribution.requires or ()
    return [f"{name}=={version}" for name, version in sorted(versions.items())]
