"""Gives a generated project the wheel of ``sextant-client``, assembled from the running installation."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

import sextant
from sextant._tools.dev.scaffold import client_wheel
from sextant._tools.project.errors import DevError

WHEELS = "wheels"
"""The project's folder for the wheel."""


@dataclass(frozen=True, slots=True)
class ClientDependency:
    """What a project needs to depend on its copy of ``sextant-client``.

    ``wheel`` is the path from the project's folder, such as ``wheels/sextant_client-0.5.0+h1a2b3c4d-py3-none-any.whl``:
    a line of a requirements file, or the ``path`` in ``[tool.uv.sources]``.
    """

    name: str
    version: str
    wheel: str

    @property
    def requirement(self) -> str:
        """The entry for ``dependencies``.

        PyPI accepts no version with a ``+``, so an installer that is not shown the wheel fails. It cannot take a
        stranger's package of this name.
        """
        return f"{self.name}=={self.version}"


def add_client_wheel(project: Path) -> ClientDependency:
    """Write the wheel into the folder ``wheels`` of ``project``.

    Every form of installation has the sources: editable, pure and compiled. The version ends with their digest.
    """
    files = client_wheel.contents(Path(sextant.__file__).parent)
    version = f"{sextant.__version__}+{_digest(files)}"
    licences = _licences()
    (project / WHEELS).mkdir(parents=True, exist_ok=True)
    wheel = client_wheel.write_wheel(project / WHEELS, version, files, licences)
    return ClientDependency(client_wheel.NAME, version, f"{WHEELS}/{wheel.name}")


def _digest(files: Mapping[str, bytes]) -> str:
    digest = hashlib.sha256()
    for path in sorted(files):
        digest.update(path.encode() + hashlib.sha256(files[path]).digest())
    return f"h{digest.hexdigest()[:8]}"  # a label of digits alone would lose its leading zeros


def _licences() -> dict[str, bytes]:
    installed = next(iter(metadata.distributions(name="sextant-cloud")), None)
    licences = {}
    for name in client_wheel.LICENCE_FILES:
        text = installed.read_text(f"licenses/{name}") if installed else None
        if text is None:
            raise DevError(f"the installed package lacks its file {name}, which the wheel must carry: install it again")
        licences[name] = text.encode()
    return licences
