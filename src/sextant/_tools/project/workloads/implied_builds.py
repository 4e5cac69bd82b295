"""Gives a Compose service that has only an ``image`` the build by which the project says that image is made."""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from sextant._tools.project.compose_file.loading import Model
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.build_commands import BuildCommand, find_build_commands, full_name
from sextant._tools.project.sources.project import Source


def add_implied_builds(
    model: Model, root: Path, candidates: Sequence[Source], boundary: Boundary
) -> tuple[Model, list[str]]:
    """Return the model with the builds that the files in ``root`` show for its images, and a note for each.

    An image's name and tag must be those of a build command. ``candidates`` are the folders that are deployed beside
    a Compose file without builds; none of them is dropped for an implied build.
    """
    services = model.document["services"]
    built = {full_name(service.get("image", "")) for service in services.values() if "build" in service}
    images = {
        key: full_name(service["image"])
        for key, service in services.items()
        if "image" in service and full_name(service["image"]) not in built and service.get("pull_policy") != "always"
    }
    commands = list(find_build_commands(root, boundary)) if images else []
    chosen = {key: command for key, image in images.items() if (command := _command_for(image, commands, root))}
    if not chosen or (not built and _drops_a_folder(list(chosen.values()), candidates, root, images)):
        return model, []
    notes = [
        f"service {key} is built from {os.path.relpath(command.build['dockerfile'], root.resolve())}, as "
        f"{command.file.name} builds its image {services[key]['image']} from that"
        + (f"; ignoring {', '.join(command.ignored)}" if command.ignored else "")
        for key, command in chosen.items()
    ]
    changed = {key: services[key] | {"build": command.build} for key, command in chosen.items()}
    return replace(model, document=model.document | {"services": services | changed}), notes


def _command_for(image: str, commands: Sequence[BuildCommand], root: Path) -> BuildCommand | None:
    """Return the first command that builds ``image``, unless its context is in doubt."""
    matching = [command for command in commands if image in command.images]
    contexts = {Path(command.build["context"]) for command in matching}
    # "In the folder api, run docker build -t api ." does not mean the top folder.
    namesake = root / workloads.image_name({"image": image}) / "Dockerfile"
    is_doubtful = contexts == {root.resolve()} and os.access(namesake, os.F_OK)
    if len(contexts) != 1 or (is_doubtful and matching[0].build["dockerfile"] == str(root.resolve() / "Dockerfile")):
        return None
    return matching[0]


def _drops_a_folder(
    commands: Sequence[BuildCommand], candidates: Sequence[Source], root: Path, images: dict[str, str]
) -> bool:
    """Whether a folder that is deployed now would not be, once the Compose file has the builds of ``commands``."""
    covered = {Path(command.build["context"]) for command in commands}
    covered |= {Path(command.build["dockerfile"]).parent for command in commands}
    named = {workloads.image_name({"image": image}) for image in images.values()}
    left = [source for source in candidates if source.directory.resolve() not in covered]
    return any(root.resolve() not in covered or source.name in named for source in left)
