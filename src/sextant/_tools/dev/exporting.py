"""What ``dev --print`` and ``--print-dockerfile`` show: a project in forms that need no Sextant. Nothing is built."""

import copy
import os
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.recipe import load_recipe
from sextant._tools.project.builds.building import generated_dockerfile, parse_dockerfile, recipe_port
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Project
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.chart_objects import is_installed
from sextant._tools.project.manifests.local_files import mount_local_files
from sextant._tools.project.manifests.ordering import DEPENDS_ON_ANNOTATION
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sources.python_project import PORT, PythonProject
from sextant._tools.project.workloads.completion import complete, conceal_variables, restart_notes
from sextant._tools.project.workloads.requirements import require_demands

_DEV_ANNOTATIONS = (DEPENDS_ON_ANNOTATION, workloads.PULLED_ANNOTATION)


def export_manifests(project: Project, options: DevOptions, registry: str = "") -> tuple[list[JSONObject], list[str]]:
    """Return objects that any cluster accepts, and notes on how they differ from what ``dev`` deploys locally.

    The ``project`` must have been read for another cluster than the local one. With a ``registry``, the built images
    are named in it.
    """
    require_demands(project.contents.compose, project.objects, is_local=False, outcome="nothing is printed")
    upgrade_hooks = [one.obj for one in project.chart_manifests if not is_installed(one.obj)]
    objects = copy.deepcopy([obj for obj in project.objects if obj not in upgrade_hooks])
    notes = [*project.warnings, *project.contents.compose.notes]
    notes += [f"{workloads.describe(hook)} is left out, as it is a hook of upgrades" for hook in upgrade_hooks]
    own = set(map(workloads.describe, objects))
    for source in (source for source in project.sources if not workloads.users_of(source.name, project.objects)):
        port = (options.container_port if source is project.sources[0] else None) or _declared_port(source, options)
        objects += [obj for obj in workloads.generate_workload(source.name, port) if workloads.describe(obj) not in own]
        if not port:
            notes.append(f"{source.name} gets no Service, as its port is unknown: --port :PORT names the main one's")
    for source in project.sources:
        mount_local_files(source.name, project.local_files.get(source.name, {}), objects, source.kind)
    notes += complete(project.contents.compose, objects, {}, {}, None)
    notes += restart_notes(project.contents.compose, objects, None)
    if project.contents.compose.sources:
        notes.append("any VOLUME and HEALTHCHECK of the built images are left out: name them in the Compose file")
    users = {source.name: workloads.users_of(source.name, objects) for source in project.sources}
    for source in project.sources:
        if registry:
            for _, container in users[source.name]:
                container["image"] = f"{registry.rstrip('/')}/{source.name}"
        images = ", ".join(sorted({str(container.get("image")) for _, container in users[source.name]}))
        remedy = "" if registry else "; --registry HOST/PATH names it in your registry"
        notes.append(f"build and push the image {images} from {os.path.relpath(source.directory)}{remedy}")
    workloads.confine_services(objects, project.manifest_names, "app.kubernetes.io/part-of", options.name)
    conceal_variables(project.contents.compose, objects)
    notes += _omissions(objects)
    objects = [obj for obj in objects if not workloads.publishes_at_localhost(obj)]
    for obj in (obj for obj in objects if _annotations(obj)):
        if obj["kind"] == "Job" and _annotations(obj).get(DEPENDS_ON_ANNOTATION):
            obj["spec"].pop("backoffLimit", None)  # it may have to try until its dependencies are up
        kept = {key: value for key, value in obj["metadata"].pop("annotations").items() if key not in _DEV_ANNOTATIONS}
        obj["metadata"] |= {"annotations": kept} if kept else {}
    return objects, notes


def _omissions(objects: list[JSONObject]) -> Iterator[str]:
    if any(_annotations(obj).get(DEPENDS_ON_ANNOTATION) for obj in objects):
        yield "only dev keeps the order of depends_on: these workloads start together"
    if any(obj["kind"] == "Secret" for obj in objects):
        yield "the output has Secrets, with their values"
    if any(obj["kind"] == "Service" for obj in objects):
        yield workloads.PORTS_LEFT_OUT


def _annotations(obj: JSONObject) -> JSONObject:
    return obj["metadata"].get("annotations") or {}


def _declared_port(source: Source, options: DevOptions) -> int | None:
    """Return the port that a source's image will expose, as far as that shows without building it."""
    if source.kind is BuildKind.PYTHON:
        command = PythonProject(source.directory, options.build.command, options.boundary).command()
        return PORT if any(word.endswith(str(PORT)) for word in command) else None
    if source.kind is BuildKind.RECIPE:
        return recipe_port(load_recipe(source.directory)[0]) or None
    return parse_dockerfile(source, options.build).exposed_port() or None


def export_dockerfile(project: Project, options: DevOptions) -> str:
    """Return the Dockerfile that is generated for the project's only source that has none.

    Raises:
        DevError: none is generated, or several are.

    """
    sources = [source for source in project.sources if source.kind is BuildKind.GENERATED]
    if len(sources) > 1:
        folders = ", ".join(os.path.relpath(source.directory) for source in sources)
        raise DevError(f"a Dockerfile is generated for each of {folders}: name one of these folders")
    if not sources:
        builds = [f"{source.name} is built from {source.kind.value}" for source in project.sources]
        raise DevError(f"no Dockerfile is generated, as {', and '.join(builds) or 'nothing is built'}")
    return generated_dockerfile(sources[0], options.build).text
