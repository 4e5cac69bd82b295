"""``sextant init``: a small Python service with its manifests, from the templates in this package."""

from importlib import resources
from pathlib import Path

from sextant.dev.errors import DevError
from sextant.dev.project import resource_name

_FILES = {
    "app.py": "app.py.in",
    "telemetry.py": "telemetry.py.in",
    "pyproject.toml": "pyproject.toml.in",
    "k8s/app.yaml": "app.yaml.in",
    ".dockerignore": "dockerignore.in",
}


def create_project(directory: Path) -> list[Path]:
    """Write the service into ``directory`` and return its files. If one of them exists, none is written."""
    name = resource_name(directory.resolve().name)
    if existing := [path for path in _FILES if (directory / path).exists() or (directory / path).is_symlink()]:
        raise DevError(f"{directory} has {', '.join(existing)} already: name a new folder")
    for path, template in _FILES.items():
        text = (resources.files("sextant.dev") / "template" / template).read_text()
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_text(text.replace("@NAME@", name))
    return [directory / path for path in _FILES]
