"""A build's context, which the client sends as a tar archive without the ignored files."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path

from msgspec.structs import replace

from sextant._shared.foundation.formats.tar.entries import Entry
from sextant._shared.foundation.formats.tar.reading import TarReader
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._shared.images.building.dockerignore import FILE_NAME, DockerIgnore, read_lines
from sextant._shared.images.building.syntax import read_text
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.files.compression import decompressed
from sextant._systems.containers.runtime.unpack.layer import LayerApplier, UnpackLimits


class _OwnedByRoot(TarReader):
    """``COPY`` ignores the owners in a context, and a rootless node may lack their IDs."""

    def __iter__(self) -> Iterator[Entry]:
        return (replace(entry, uid=0, gid=0) for entry in super().__iter__())


def unpack_context(archive: Path, context: Path) -> None:
    """Replace an archive with a folder. Links are resolved within that folder."""
    context.mkdir()
    with archive.open("rb") as file, LayerApplier(context, UnpackLimits(), has_whiteouts=False) as applier:
        applier.apply(_OwnedByRoot(ByteSource(decompressed(file))))
    archive.unlink()


def read_dockerfile(context: Path, name: str) -> str:
    """Return a Dockerfile's text. It and ``.dockerignore`` are always sent, and are deleted here if ignored."""
    context = context.resolve()
    file = _file(context, name) or (_file(context, "dockerfile") if name == "Dockerfile" else None)
    if file is None:
        raise DockerError(f"Cannot locate specified Dockerfile: {name}")
    text = read_text(file)
    if not text:
        raise InvalidParameterError(f"the Dockerfile ({name}) cannot be empty")
    if rules := _file(context, FILE_NAME):
        for ignored in filter(DockerIgnore.load(context).excludes, {file, rules}):
            ignored.unlink()
    return text


def own_ignore_rules(context: Path, name: str, warn: Callable[[str], None]) -> list[str]:
    """Return the rules of the Dockerfile's own ignore file, which BuildKit uses in place of ``.dockerignore``.

    Clients of the classic API know only ``.dockerignore``, so here both files apply, and ``warn`` is told so.
    """
    context = context.resolve()
    own_file = _file(context, name + FILE_NAME)
    if own_file is None:
        return []
    if _file(context, FILE_NAME):
        warn(
            f"[Warning] The client has already left out what {FILE_NAME} lists, and {name}{FILE_NAME} applies as "
            f"well. To apply only {name}{FILE_NAME}, build with BuildKit."
        )
    return _rules_in(own_file)


def _rules_in(file: Path) -> list[str]:
    return [line.strip() for line in read_lines(file) if line.strip() and not line.startswith("#")]


def _file(context: Path, name: str) -> Path | None:
    """Return the path of a regular file in the context. A link must not lead out of it."""
    path = context / os.path.normpath(f"/{name}").lstrip("/")
    is_inside = path.is_file() and all(place.resolve().is_relative_to(context) for place in (path, path.parent))
    return path if is_inside else None
