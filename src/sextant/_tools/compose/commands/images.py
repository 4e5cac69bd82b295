"""``images``, ``push`` and ``commit``. Images are the node's, whoever runs a project."""

import base64
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.context import Context
from sextant._tools.compose.dispatch import Need, open_containers, open_project
from sextant._tools.compose.engine.client import NOT_FOUND, Engine, EngineError
from sextant._tools.compose.errors import NO_FILE, RefusalError
from sextant._tools.compose.flags import Argument, Flag, Index, NoProgress, OneService, Services
from sextant._tools.compose.formatting import ago, human_size, show_lines, table, to_json
from sextant._tools.compose.output import show
from sextant._tools.compose.requests import Image
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.steps.selecting import running_container

_HEADERS = ("CONTAINER", "REPOSITORY", "TAG", "PLATFORM", "IMAGE ID", "SIZE", "CREATED")


@dataclass(frozen=True, kw_only=True)
class ImagesOptions:
    quiet: Annotated[bool, Flag("-q --quiet", "Only their ids.")] = False
    format: Annotated[str, Flag("--format", "The format.", choices="table json")] = "table"
    services: Services = ()


def images(settings: Settings, options: ImagesOptions) -> None:
    backend = open_containers(settings, options.services, "images")
    containers = sorted(backend.containers(options.services, all=True, one_offs=True), key=lambda one: one.name)
    rows = [_row(container.name, backend.image(container)) for container in containers]
    if options.quiet:
        show_lines(dict.fromkeys(row["ID"].removeprefix("sha256:") for row in rows if row["ID"]))
    elif options.format == "json":
        show(to_json(rows))
    else:
        show_lines(table([_HEADERS, *map(_cells, rows)], min_width=20))


def _row(container_name: str, image: Image) -> JSONObject:
    name = _repository_and_tag(image.name)
    return {
        "ID": image.id,
        "ContainerName": container_name,
        "Repository": name["repo"],
        "Tag": name["tag"],
        "Platform": image.platform,
        "Size": image.size,
        "Created": image.created,
    }


@dataclass(frozen=True, kw_only=True)
class PushOptions:
    ignore_push_failures: Annotated[
        bool, Flag("--ignore-push-failures", "Succeed even if an image cannot be pushed.")
    ] = False
    include_deps: Annotated[bool, Flag("--include-deps", "Also push the services that they depend on.")] = False
    quiet: NoProgress = False
    services: Services = ()


def push(settings: Settings, options: PushOptions) -> None:
    with open_project(settings.quiet_if(options.quiet), options.services, Need.WAKE) as backend:
        project = backend.project
    if not (definition := project.definition):
        raise RefusalError(NO_FILE)
    named = options.services or definition.services
    for key in definition.with_dependencies(named) if options.include_deps else named:
        service = definition.services[key]
        if "build" not in service or "image" not in service:
            project.output.event("", key, "Skipped")
            continue
        for name in (service["image"], *service["build"].get("tags", ())):
            try:
                _push(project, definition.node_image(key), name)
            except SextantError as error:
                if not options.ignore_push_failures:
                    raise
                project.output.warn(f"{name}: {error}")


@dataclass(frozen=True, kw_only=True)
class CommitOptions:
    author: Annotated[str | None, Flag("-a --author", "The image's author.", "NAME")] = None
    message: Annotated[str | None, Flag("-m --message", "The image's comment.", "TEXT")] = None
    change: Annotated[
        tuple[str, ...], Flag("-c --change", "Apply a Dockerfile instruction; repeatable.", "INSTRUCTION")
    ] = ()
    pause: Annotated[bool, Flag("-p --pause", "Pause the container meanwhile, unless =false.")] = True
    index: Index = 0
    service: OneService
    reference: Annotated[str, Argument()] = ""


def commit(settings: Settings, options: CommitOptions) -> None:
    backend = open_containers(settings, [options.service], "commit")
    project = backend.project
    container = running_container(backend, options.service, options.index)
    if "@" in options.reference:
        raise RefusalError("refusing to create a tag with a digest reference")
    name = _repository_and_tag(options.reference) if options.reference else {}
    details = {"comment": options.message, "author": options.author, "changes": options.change, "pause": options.pause}
    project.output.event("", container.name, "Committing")
    image = project.engine.post("/commit", {"container": container.id, **name, **details})
    project.output.event("", container.name, f"Committed as {image['Id']}")


def _cells(row: JSONObject) -> list[str]:
    names = [row[field] or "<none>" for field in ("ContainerName", "Repository", "Tag", "Platform")]
    age = ago(datetime.fromisoformat(row["Created"])) if row["Created"] else "N/A"
    return [*names, row["ID"].removeprefix("sha256:")[:12], human_size(row["Size"]), age]


def _repository_and_tag(reference: str) -> dict[str, str]:
    name, _, digest = reference.partition("@")
    repository, colon, tag = name.rpartition(":")
    if colon and "/" not in tag:
        return {"repo": repository, "tag": tag}
    return {"repo": name, "tag": "" if digest else "latest"}


def _push(project: Context, built: str, name: str) -> None:
    """Push what this project has ``built``, even if another project has given its own image that name since."""
    project.output.event("", name, "Pushing")
    engine = Engine(project.layout.docker_socket)
    target = _repository_and_tag(name)
    try:
        engine.post(f"/images/{built}/tag", target)
    except EngineError as error:
        if error.status != NOT_FOUND:
            raise
        raise RefusalError(f"An image does not exist locally with the tag: {name}; 'build' makes it") from error
    headers = {"X-Registry-Auth": _login_for(name)}
    with engine.stream("POST", f"/images/{target['repo']}/push", {"tag": target["tag"]}, headers=headers) as progress:
        for message in progress.documents():
            if "error" in message:
                raise RefusalError(message["error"])
    project.output.event("", name, "Pushed")


def _login_for(name: str) -> str:
    import asyncio

    from sextant._shared.images.oci.reference import parse_reference
    from sextant._shared.images.remote.access import user_access

    reference = parse_reference(name)
    login = asyncio.run(user_access().login(reference.host, reference.path))
    return base64.urlsafe_b64encode(orjson.dumps(login.to_cri())).decode()


IMAGES = Command(ImagesOptions, images)
PUSH = Command(PushOptions, push)
COMMIT = Command(CommitOptions, commit)
