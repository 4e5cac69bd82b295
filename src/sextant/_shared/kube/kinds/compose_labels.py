"""The labels of Compose's containers, networks and volumes that both ``sextant compose`` and the engine read."""

from collections.abc import Mapping

from sextant._shared.kube.kinds.project_names import PROJECT_LABEL

PROJECT = "com.docker.compose.project"
SERVICE = "com.docker.compose.service"
NUMBER = "com.docker.compose.container-number"
ONE_OFF = "com.docker.compose.oneoff"
WORKING_DIR = "com.docker.compose.project.working_dir"
CONFIG_HASH = "com.docker.compose.config-hash"
IMAGE_ID = "com.docker.compose.image"
VOLUME = "com.docker.compose.volume"
CONTAINER_NAME = "sextant.dev/container-name"
"""Compose's name for a container. The engine's has a suffix if another project has taken that one."""
IMAGE_NAME = "sextant.dev/image-name"
"""Compose's name for a container's image, if the node has another."""
ANONYMOUS_OF = "sextant.dev/anonymous-volume"
"""On an anonymous volume: the service that it was made for."""
SETTINGS_HASH = "sextant.dev/settings-hash"
"""On a network or volume: the hash of the settings that Sextant applies. ``CONFIG_HASH`` is Docker Compose's."""
FOLDER_KEY = "SextantFolder"
"""In the description of a volume that Docker Compose has made: the project folder from which it was last mounted."""
BUILT_IMAGE_PREFIX = "sextant.local/compose/"
"""The start of the second name of a built image, which no project of another folder can take from it."""


def folder_of_docker_compose(labels: Mapping[str, str], image_id: str) -> str:
    """Return the project folder of a container without an extension if Docker Compose has made it, or else ""."""
    # An image that was committed from a service's container passes its labels on, with the ID of another image.
    is_inherited = CONTAINER_NAME in labels and labels.get(IMAGE_ID) != image_id
    is_complete = all(key in labels for key in (PROJECT, SERVICE, CONFIG_HASH))
    return labels.get(WORKING_DIR, "") if is_complete and not is_inherited else ""


def rename_own_hash(labels: dict[str, str]) -> None:
    """Update the labels of a project's network or volume from 0.4.0, which stored Sextant's hash as Compose's.

    Docker Compose would take that hash for a change of the file, and offer to delete the volume.
    """
    if CONFIG_HASH in labels and PROJECT_LABEL in labels and SETTINGS_HASH not in labels:
        labels[SETTINGS_HASH] = labels.pop(CONFIG_HASH)
