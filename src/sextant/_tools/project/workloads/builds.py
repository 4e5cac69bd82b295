"""Translates a service's ``build`` and ``develop.watch`` into a source folder."""

import copy
import os
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.dockerfile import UNAVAILABLE, find_dockerfile
from sextant._shared.images.building.secrets import NO_SECRETS
from sextant._tools.project.compose_file.loading import Model
from sextant._tools.project.containers.demands import Unmet
from sextant._tools.project.errors import ComposeWarning, DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.languages.folder import Folder
from sextant._tools.project.sources.languages.java import with_archive_stage
from sextant._tools.project.sources.project import BuildKind, Source, resource_name
from sextant._tools.project.sources.watch_rules import WatchAction, WatchRule
from sextant._tools.project.workloads.build_secrets import take_secrets
from sextant._tools.project.workloads.service import Service, take


def build_source(
    name: str,
    service: JSONObject,
    boundary: Boundary,
    warnings: list[ComposeWarning] | None = None,
    model: Model | None = None,
    unmet: list[Unmet] | None = None,
) -> Source:
    """Return the source folder of a model's ``service`` that has a ``build``, without its bind mounts.

    What the build and its watch rules ignore is added to ``warnings``, and what they cannot get to ``unmet``.
    Secrets are read only with the ``model``.
    """
    built = Service(name, resource_name(name), copy.deepcopy(service), [] if warnings is None else warnings)
    source = take_source(built, boundary, model)
    built.settle_unread(built.unread["build"], "build.")
    if unmet is not None:
        unmet += built.unmet
    return source


def take_source(service: Service, boundary: Boundary, model: Model | None = None) -> Source:
    context = Path(text := service.take("build.context"))
    if not context.is_absolute() or not boundary.check(context, "the build context").is_dir():
        raise DevError(f"service {service.key}: the build context {text} is not a folder")
    context = context.resolve()
    name = service.take("build.dockerfile")
    inline = service.take("build.dockerfile_inline")
    dockerfile = None
    if not inline:
        dockerfile = find_dockerfile(context) if name in (None, "Dockerfile") else (context / name).resolve()
        if not dockerfile or not dockerfile.is_file():
            raise DevError(f"service {service.key}: {context} has no {name or 'Dockerfile'}")
        folder = Folder(context)
        if inline := with_archive_stage(folder, folder.text(os.path.relpath(dockerfile, context))):
            service.warn(
                f"the Java archive that {dockerfile.name} copies is missing, so an added stage builds it", "build"
            )
    target = service.take("build.target", "")
    arguments = service.take("build.args", {})
    watch = tuple(take_watch_rules(service, boundary))
    secrets = take_secrets(service, model, boundary) if model else NO_SECRETS
    contexts = _take_places(service, boundary)
    return Source(
        service.name,
        context,
        BuildKind.DOCKERFILE,
        dockerfile,
        target,
        arguments,
        watch,
        dockerfile_text=inline or "",
        secrets=secrets,
        substitutes=_take_contexts(service, model),
        builder_options=tuple(_take_builder_options(service)),
        pulls_bases=service.honours_all_build_keys and service.take("build.pull", default=False),
        contexts=contexts,
    )


def _take_builder_options(service: Service) -> Iterator[str]:
    """Yield options that all builders have. Under ``dev``, which builds at each edit, only the network is honoured."""
    network = service.unread["build"].get("network")
    if network in ("none", "host"):
        yield f"--network={service.take('build.network')}"
    elif network == "default":
        service.take("build.network")
    if not service.honours_all_build_keys:
        return
    if service.take("build.no_cache"):
        yield "--no-cache"
    if size := service.take("build.shm_size"):
        yield f"--shm-size={size}"
    for name, value in service.take("build.labels", {}).items():
        yield f"--label={name}={value}"
    for entry in service.take("build.extra_hosts", ()):
        name, _, address = entry.partition("=")
        yield f"--add-host={name}:{address}"
    service.take("build.tags")  # the image gets its names once it is built


def _take_places(service: Service, boundary: Boundary) -> dict[str, str]:
    """Return the URLs and the project's folders that ``additional_contexts`` names."""
    contexts = service.unread["build"].get("additional_contexts", {})
    places = {}
    for name, context in list(contexts.items()):
        folder = Path(context)
        if context.startswith(("http://", "https://", "git@")):
            places[name] = contexts.pop(name)
        elif folder.is_absolute() and folder.is_dir() and boundary.contains(folder):
            places[name] = str(Path(contexts.pop(name)).resolve())
        elif folder.is_absolute() and folder.is_dir():
            service.warn(
                f"the additional build context {folder} is outside the project: --allow-path allows it",
                "build.additional_contexts",
            )
    return places


def _take_contexts(service: Service, model: Model | None) -> dict[str, str]:
    """Return the images that ``additional_contexts`` names, directly or by the services that build them.

    Any other context is ``UNAVAILABLE``, so that its name is never taken for an image's. It stays unread, which warns.
    """
    contexts = service.unread["build"].get("additional_contexts", {})
    images = {}
    for name, context in list(contexts.items()):
        kind, _, rest = context.partition(":")
        images[name] = UNAVAILABLE
        if kind == "docker-image":
            images[name] = rest.removeprefix("//")
        elif kind == "service" and model:
            image = model.document["services"][rest].get("image") or f"{model.document['name']}-{rest}".lower()
            if service.honours_all_build_keys or image.removesuffix(":latest") == name.removesuffix(":latest"):
                images[name] = image  # dev gives no service's image a name, so it can only use one that exists
        if images[name] != UNAVAILABLE:
            del contexts[name]
    return images


def take_watch_rules(service: Service, boundary: Boundary) -> Iterator[WatchRule]:
    for rule in service.take("develop.watch", ()):
        path = Path(rule.pop("path"))
        if not boundary.contains(path):
            service.warn(f"not watching {path}, which is outside the project: --allow-path allows it", "develop.watch")
            continue
        ignore, include, command = (tuple(take(rule, key) or ()) for key in ("ignore", "include", "exec.command"))
        yield WatchRule(
            path.resolve(), WatchAction(rule.pop("action")), rule.pop("target", ""), ignore, include, command
        )
        rule.pop("initial_sync", None)  # each run begins with an image of the present files
        service.settle_unread(rule, "develop.watch.")
