"""The builds of a Compose file, for a project that is deployed from its manifests instead."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.project.compose_file.loading import Model
from sextant._tools.project.containers.demands import Unmet
from sextant._tools.project.errors import ComposeWarning, DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.workloads.builds import build_source


@dataclass(frozen=True, slots=True)
class ComposeBuild:
    """A Compose service's build. ``source`` is named after the service, and ``image`` is its image's name."""

    source: Source
    image: str
    has_bind_mounts: bool
    unmet: Sequence[Unmet] = ()


def read_builds(model: Model, boundary: Boundary) -> tuple[list[ComposeBuild], list[ComposeWarning]]:
    """Return the builds of a project's services, and the warnings, which name unusable builds and ignored keys."""
    builds: list[ComposeBuild] = []
    warnings: list[ComposeWarning] = []
    for name, service in model.document["services"].items():
        if "build" in service:
            image = workloads.image_name({"image": service.get("image") or f"{model.document['name']}-{name}"})
            has_bind_mounts = any(mount["type"] == "bind" for mount in service.get("volumes", ()))
            unmet: list[Unmet] = []
            try:
                source = build_source(name, service, boundary, warnings, model, unmet)
                builds.append(ComposeBuild(source, image, has_bind_mounts, unmet))
            except DevError as error:
                text = f"the image {service.get('image', name)} has no build in the Compose file: {error}"
                warnings.append(ComposeWarning(text, name, ("build",)))
    return builds, [*(model.warnings if builds else ()), *warnings]


def find_unbuilt_image(model: Model, built: Collection[str], objects: Sequence[JSONObject]) -> str:
    """Return the image under which ``objects`` seem to run the application, if they run none of the images ``built``.

    It is that of a Deployment, and no Compose service pulls it. Such manifests are for a published version.
    """
    if any(workloads.users_of(name, objects) for name in built):
        return ""
    pulled = {workloads.image_name(service) for service in model.document["services"].values()}
    deployments = (obj for obj in objects if obj["kind"] == "Deployment")
    mains = (one for obj in deployments for one in workloads.containers_of(obj)[:1])
    return next((str(one.get("image", "")) for one in mains if workloads.image_name(one) not in pulled), "")


def prefer_compose_builds(
    sources: Sequence[Source], builds: Sequence[ComposeBuild], objects: Sequence[JSONObject]
) -> list[Source]:
    """Add the builds that containers of ``objects`` run to the folders' ``sources``, in place of those for the same.

    A folder's recipe is kept. So is its Dockerfile if the service has bind mounts: such a service often builds a stage
    that lacks the code, and the manifests do not mount it.
    """

    def containers(name: str) -> set[int]:
        return {id(container) for _, container in workloads.users_of(name, objects)}

    kept = list(sources)
    taken = list[Source]()
    for build in builds:
        name = next((name for name in (build.image, build.source.name) if containers(name)), None)
        if name is None or any(containers(name) & containers(source.name) for source in taken):
            continue
        rivals = [source for source in kept if containers(name) & containers(source.name)]
        preferred = (BuildKind.RECIPE, BuildKind.DOCKERFILE) if build.has_bind_mounts else (BuildKind.RECIPE,)
        if all(rival.kind not in preferred for rival in rivals):
            kept = [source for source in kept if source not in rivals]
            taken.append(replace(build.source, name=name))
    contexts = {source.directory for source in taken}
    return [*(source for source in kept if containers(source.name) or source.directory not in contexts), *taken]
