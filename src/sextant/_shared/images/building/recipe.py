"""The image recipe: ``image.yaml``, or ``[tool.sextant.image]`` in ``pyproject.toml``."""

import os
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

import msgspec

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.encodings import decode_text
from sextant._shared.images.building.dockerfile import find_dockerfile
from sextant._shared.images.errors import InvalidArgumentError

SCRATCH = "scratch"
_Absolute = Annotated[str, msgspec.Meta(pattern="^/")]


class Copy(msgspec.Struct, forbid_unknown_fields=True):
    """A copy step for a file or a directory's contents. A file keeps its name if ``to`` ends with a slash."""

    source: str = msgspec.field(name="from")
    to: _Absolute
    exclude: tuple[str, ...] = ()
    owner: Annotated[int, msgspec.Meta(ge=0)] = 0


class FromHost(msgspec.Struct, forbid_unknown_fields=True):
    """Files to copy from the host: programs, and the interpreter with the distributions listed in ``python``."""

    programs: tuple[str, ...] = ()
    python: tuple[str, ...] | None = None


class Recipe(msgspec.Struct, forbid_unknown_fields=True):
    base: str = SCRATCH
    host: FromHost | None = None
    project: str = ""
    files: tuple[Copy, ...] = ()
    entrypoint: list[str] | None = None
    command: list[str] | None = None
    env: dict[str, str | int] = {}
    labels: dict[str, str] = {}
    ports: tuple[int | Annotated[str, msgspec.Meta(pattern="^[0-9]+(/(tcp|udp|sctp))?$")], ...] = ()
    user: str | int | None = None
    workdir: _Absolute | None = None

    @property
    def base_is_archive(self) -> bool:
        return self.base.startswith(("./", "../", "/"))


def dockerfile_of(place: Path) -> Path | None:
    """Return the Dockerfile to build for a file or directory; None if a recipe applies.

    In a directory, a recipe takes precedence.
    """
    if place.is_dir():
        return None if has_recipe(place) else find_dockerfile(place)
    is_named_so = any(word in place.name.lower() for word in ("dockerfile", "containerfile"))
    return place if is_named_so and place.suffix not in (".yaml", ".yml", ".json", ".toml") else None


def has_recipe(directory: Path) -> bool:
    """Whether the directory has an ``image.yaml``, or a ``pyproject.toml`` with the table ``tool.sextant.image``."""
    if os.path.lexists(directory / "image.yaml"):
        return True
    return "image" in read_toml(directory / "pyproject.toml").get("tool", {}).get("sextant", {})


def read_toml(file: Path, read: Callable[[Path], bytes] = Path.read_bytes) -> dict[str, Any]:
    """Parse a TOML file; return an empty dict if it does not exist."""
    try:
        return tomllib.loads(decode_text(read(file), file)) if presence.exists(file) else {}
    except tomllib.TOMLDecodeError as problem:
        raise InvalidArgumentError(f"{file}: {problem}") from problem


def load_recipe(place: Path, read: Callable[[Path], bytes] = Path.read_bytes) -> tuple[Recipe, Path]:
    """Load the image recipe from a file or directory; also return the directory that its paths are relative to."""
    candidates = [place / "image.yaml", place / "pyproject.toml"] if place.is_dir() else [place]
    file = next((candidate for candidate in candidates if os.path.lexists(candidate)), None)
    if file is None:
        raise InvalidArgumentError(f"{place} has no Dockerfile, image.yaml or pyproject.toml")
    try:
        data = read(file)
        document = _of_project(tomllib.loads(decode_text(data, file))) if file.suffix == ".toml" else yamlio.load(data)
        return msgspec.convert(document, Recipe), file.parent
    except (msgspec.ValidationError, tomllib.TOMLDecodeError, yamlio.YAMLError) as problem:
        raise InvalidArgumentError(f"{file}: {problem}") from problem


def _of_project(pyproject: dict[str, Any]) -> dict[str, Any]:
    """Return a project's recipe. By default it runs the project's only script as the user nobody."""
    given = pyproject.get("tool", {}).get("sextant", {}).get("image", {})
    scripts = list(pyproject.get("project", {}).get("scripts", ()))
    start = {"entrypoint": scripts} if len(scripts) == 1 and "command" not in given else {}
    return {"project": ".", "user": 65534, **start, **given}
