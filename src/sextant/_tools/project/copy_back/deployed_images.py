"""Which of a project's deployed images run a copy of a source folder.

The folder cannot tell: it may have been renamed, or have got a Dockerfile, since the build. So each deployment enters
its images in the project's record. An image without an entry is itself asked.
"""

import contextlib
import re
from collections.abc import Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Literal

import msgspec

from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.project_updates import IMAGES_KEY
from sextant._shared.kube.kinds.projects import RECORD_PREFIX
from sextant._tools.project.copy_back import interpreters
from sextant._tools.project.copy_back.pods import succeeds_in_image
from sextant._tools.project.copy_back.writers import Writer
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.languages import detection

Language = Literal["python", "node"]
INTERPRETERS: dict[Language, interpreters.Interpreter] = {"python": interpreters.PYTHON, "node": interpreters.NODE}


class SourceCopy(msgspec.Struct, frozen=True):
    """Says that an image runs a copy of ``folder``, which is relative to the project's."""

    folder: str
    language: Language


Images = dict[str, SourceCopy | None]
"""By image name. None stands for an image that is known to run no copy."""

_BUILT_IMAGE = re.compile(r".*/(?P<source>[^/:]+):[0-9a-f]{12}")


def source_of(image: str) -> str:
    """Return the name of the source from which ``dev`` may have built an image, or ""."""
    built = _BUILT_IMAGE.fullmatch(image)
    return built["source"] if built else ""


def copy_of(directory: Path, project: Path) -> SourceCopy:
    """Return the folder and the language of the sources that a new image has a copy of.

    The project's own folder stands for a ``directory`` outside it.
    """
    folder = str(directory.relative_to(project)) if directory.is_relative_to(project) else "."
    with contextlib.suppress(DevError):  # a Python project may have other languages' files without a program
        if detection.detect_language(directory) is detection.NODE:
            return SourceCopy(folder, "node")
    return SourceCopy(folder, "python")


async def read_images(client: RestClient, project: str, namespace: str) -> Images:
    """Return the entries of a project's record. Those that cannot be read count as missing."""
    with suppress_status(HTTPStatus.FORBIDDEN), contextlib.suppress(msgspec.DecodeError):
        record = await find(client, CONFIGMAPS, RECORD_PREFIX + project, namespace) or {}
        return msgspec.json.decode((record.get("data") or {}).get(IMAGES_KEY, "{}"), type=Images)
    return {}


async def write_images(
    client: RestClient, project: str, namespace: str, images: Mapping[str, SourceCopy | None]
) -> None:
    """Replace the entries of a project's record, if it has a record."""
    patch = {"data": {IMAGES_KEY: msgspec.json.encode(images).decode()}}
    with suppress_status(HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
        await client.patch(CONFIGMAPS, RECORD_PREFIX + project, patch, namespace)


async def probe_image(client: RestClient, writer: Writer) -> Language | None:
    """Return the language in which a container's copy of its sources can be read, or None if it runs no copy."""
    for language, interpreter in INTERPRETERS.items():
        command = [*interpreter.command, interpreter.probe_program]
        if await succeeds_in_image(client, writer.pod, writer.container, command):
            return language
    return None
