"""The images that ``sextant compose`` builds, which reach the node without passing the engine.

Besides Compose's name, such an image has internal names: one that no project of another folder can take from it, and
the one by which workloads run it. Docker's clients see only Compose's name, and the others go with the image.
"""

import re

from sextant._shared.kube.kinds.compose_labels import BUILT_IMAGE_PREFIX
from sextant._systems.containers.runtime.image.store import Image

_NAME_FOR_WORKLOADS = re.compile(r"sextant\.local/[^/]+/[^/]+:[0-9a-f]{12}")


def is_build(image: Image) -> bool:
    return any(tag.startswith(BUILT_IMAGE_PREFIX) for tag in image.tags)


def is_internal(name: str) -> bool:
    return name.startswith(BUILT_IMAGE_PREFIX) or is_for_workloads(name)


def is_for_workloads(name: str) -> bool:
    return bool(_NAME_FOR_WORKLOADS.fullmatch(name))
