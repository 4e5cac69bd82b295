"""Warnings about images: a build that replaces a published image, and an image that nothing builds."""

from collections.abc import Iterator

from sextant._cluster.invocation import to_type
from sextant._tools.diagnosis.causes.images import unbuilt_image
from sextant._tools.diagnosis.known_images import known_image
from sextant._tools.project.builds.release import Project, Release
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.project import BuildKind

_PUBLISHERS = frozenset({"library", "bitnami", "bitnamilegacy", "chainguard", "confluentinc", "grafana", "prom"})


def replaced_images(project: Project) -> Iterator[str]:
    """Yield a warning for each well-known image in the manifests that a built image of the same name replaces."""
    written = project.manifest_names
    for source in project.sources:
        for obj, container in workloads.users_of(source.name, project.objects):
            image = str(container.get("image", ""))
            is_known = known_image(workloads.image_name(container)).names
            is_published = is_known or _PUBLISHERS & set(image.split("/")[:-1])
            if is_published and image != source.name and workloads.describe(obj) in written:
                yield (
                    f"{workloads.describe(obj)} runs the build of {source.name} in place of {image}: "
                    f"the workload's annotation {workloads.PULLED_ANNOTATION} prevents that"
                )


def missing_image_hints(release: Release, target: Target) -> list[str]:
    """Say how to build the Compose images that the node did not get, if no service builds some Dockerfile."""
    contents = release.project.contents
    built = {source.directory for source in contents.compose.sources}
    unused = [one for one in contents.candidates if one.kind is BuildKind.DOCKERFILE and one.directory not in built]
    if not unused or not target.is_local:
        return []
    folder = str(unused[0].directory)
    missing = (image for image in contents.compose.pulled_images if image not in release.pulled_configs)
    commands = {
        image: to_type("image", "build", "--load", "-t", image, folder, layout=target.layout) for image in missing
    }
    return [f"{unbuilt_image(image, folder)}, or run: {command}" for image, command in commands.items()]
