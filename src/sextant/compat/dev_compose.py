"""The earlier interface to Compose files, which finds and translates a single one."""

from collections.abc import Mapping
from pathlib import Path

from sextant._project.compose_file.loading import load_model
from sextant._project.sources.boundary import UNBOUNDED, Boundary
from sextant._project.workloads.translation import Translation, translate_model

FILE_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")


def find_compose_file(directory: Path) -> Path | None:
    return next((directory / name for name in FILE_NAMES if (directory / name).is_file()), None)


def translate(file: Path, environment: Mapping[str, str], boundary: Boundary = UNBOUNDED) -> Translation:
    """Translate a Compose file. Its variables come from ``environment``, then from the ``.env`` beside it.

    The files and folders that it names must lie within ``boundary``.
    """
    if boundary == UNBOUNDED:  # bind mounts are made from the project's folder
        boundary = Boundary.of(file.parent, [boundary.root])
    return translate_model(load_model([file], environment, boundary), boundary)
