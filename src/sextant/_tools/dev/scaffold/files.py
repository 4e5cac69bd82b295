"""``sextant init``: a small Python service or operator with its manifests, from the templates in this package."""

import contextlib
import io
import runpy
import sys
from importlib import resources
from pathlib import Path

from sextant._shared.kube.kinds.projects import resource_name
from sextant._tools.dev.scaffold.client_wheel import REQUIREMENTS
from sextant._tools.dev.scaffold.distribution import WHEELS, add_client_wheel
from sextant._tools.dev.scaffold.pins import installed_versions
from sextant._tools.project.errors import DevError

_FILES = {
    "app.py": "app.py.in",
    "telemetry.py": "telemetry.py.in",
    "pyproject.toml": "pyproject.toml.in",
    "k8s/app.yaml": "app.yaml.in",
    ".dockerignore": "dockerignore.in",
}
_OPERATOR_FILES = {
    "app.py": "operator/app.py.in",
    "test_app.py": "operator/test_app.py.in",
    "pyproject.toml": "operator/pyproject.toml.in",
    "Dockerfile": "operator/Dockerfile.in",
    "requirements.txt": "operator/requirements.txt.in",
    "k8s/example.yaml": "operator/example.yaml.in",
    ".dockerignore": "operator/dockerignore.in",
}
_OPERATOR_MANIFESTS = "k8s/operator.yaml"


def create_project(directory: Path) -> list[Path]:
    """Write the service into ``directory`` and return its files. If one of them exists, none is written."""
    _refuse_existing(directory, list(_FILES))
    return _write_templates(directory, _FILES, {})


def create_operator_project(directory: Path) -> list[Path]:
    """Like ``create_project``, for an operator with its test. The operator itself prints its manifests."""
    _refuse_existing(directory, [*_OPERATOR_FILES, _OPERATOR_MANIFESTS, WHEELS])
    client = add_client_wheel(directory)
    values = {
        "@PYTHON@": f"{sys.version_info.major}.{sys.version_info.minor}",
        "@REQUIREMENT@": client.requirement,
        "@CLIENT@": client.name,
        "@WHEEL@": client.wheel,
        "@PINS@": "\n".join(installed_versions(REQUIREMENTS)),
    }
    files = _write_templates(directory, _OPERATOR_FILES, values)
    operator = runpy.run_path(str(directory / "app.py"))["app"]
    with contextlib.redirect_stdout(io.StringIO()) as printed:
        operator.main(["manifests", "--image", operator.name])
    (directory / _OPERATOR_MANIFESTS).write_text(printed.getvalue(), "utf-8", newline="\n")
    return [*files, directory / _OPERATOR_MANIFESTS, directory / client.wheel]


def _refuse_existing(directory: Path, paths: list[str]) -> None:
    if existing := [path for path in paths if (directory / path).exists() or (directory / path).is_symlink()]:
        raise DevError(f"{directory} has {', '.join(existing)} already: name a new folder")


def _write_templates(directory: Path, templates: dict[str, str], values: dict[str, str]) -> list[Path]:
    values = {"@NAME@": resource_name(directory.resolve().name), **values}
    for path, template in templates.items():
        text = (resources.files("sextant._tools.dev.scaffold") / "template" / template).read_text("utf-8")
        for placeholder, value in values.items():
            text = text.replace(placeholder, value)
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_text(text, "utf-8", newline="\n")
    return [directory / path for path in templates]
