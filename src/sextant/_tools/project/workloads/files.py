"""Recognizes Compose files by name."""

import re
from pathlib import Path

_ANY_FILE_NAME = re.compile(r"(docker-)?compose([.-].+)?\.ya?ml")


def is_compose_file(path: Path) -> bool:
    """Whether a file has a Compose file's name, such as ``compose.yaml`` or ``docker-compose.dev.yml``."""
    return bool(_ANY_FILE_NAME.fullmatch(path.name))
