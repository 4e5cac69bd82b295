"""Images as the Engine API shows them: the list, ``inspect`` and the history."""

from collections import Counter
from datetime import datetime

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.images.catalog import Catalog
from sextant._systems.containers.docker.images.names import familiar, matches
from sextant._systems.containers.docker.model import fields
from sextant._systems.containers.docker.times import SECOND, format_time, parse_time
from sextant._systems.containers.runtime.image.store import Image

LIST_FILTERS = ("before", "dangling", "label", "reference", "since", "until")


def created_at(document: JSONMapping) -> int:
    """Return the time of an image's configuration or history entry, or 0 if it has no valid one."""
    try:
        return int(datetime.fromisoformat(str(document.get("created"))).timestamp() * SECOND)
    except ValueError, OverflowError:
        return 0


def docker_config(settings: object) -> JSONObject:
    """Return the ``config`` of an image's configuration with all the keys of Docker's ``Config``."""
    return fields.omit_empty(fields.read_config(settings or {}))


def summaries(catalog: Catalog, filters: Filters, *, with_parents: bool, with_shared_size: bool) -> list[JSONObject]:
    """Return the list of images, the newest first. Parents without a name are in it only ``with_parents``."""
    is_dangling, patterns = filters.boolean("dangling"), filters.get("reference")
    images = catalog.all()
    uses = Counter(chain for image in images for chain in catalog.layers(image)) if with_shared_size else None
    result = []
    for image in _in_period(catalog, images, filters):
        names = [familiar(name) for name in catalog.names(image)]
        if patterns:
            names = [name for name in names if any(matches(pattern, name) for pattern in patterns)]
        is_parent = bool(catalog.children(image))
        if not names and (patterns or is_dangling is False or (is_parent and not with_parents)):
            continue
        if is_dangling and (is_parent or _name_lists(names)["RepoTags"]):
            continue
        if filters.matches_labels(catalog.labels(image)):
            result.append(_summary(catalog, image, uses) | _name_lists(names))
    return result


def _in_period(catalog: Catalog, images: list[Image], filters: Filters) -> list[Image]:
    def time_of(image: Image) -> int:
        return created_at(catalog.document(image))

    starts = [time_of(catalog.get(name)) for name in filters.get("since")]
    ends = [time_of(catalog.get(name)) for name in filters.get("before")]
    ends += [parse_time(text, catalog.daemon.now()) for text in filters.get("until")]
    images = [image for image in images if all(start < time_of(image) for start in starts)]
    images = [image for image in images if all(time_of(image) < end for end in ends)]
    return sorted(images, key=time_of, reverse=True)


def _summary(catalog: Catalog, image: Image, uses: Counter[str] | None) -> JSONObject:
    layers, document = catalog.layers(image), catalog.document(image)
    return {
        "Id": image.id,
        "ParentId": catalog.claim_of(image).parent,
        "Created": created_at(document) // SECOND,
        "Labels": (document.get("config") or {}).get("Labels"),
        "Size": sum(layers.values()),
        "SharedSize": -1 if uses is None else sum(size for chain, size in layers.items() if uses[chain] > 1),
        "Containers": -1,
    }


def _name_lists(names: list[str]) -> dict[str, list[str]]:
    return {
        "RepoTags": [familiar(name) for name in names if "@" not in name],
        "RepoDigests": [familiar(name) for name in names if "@" in name],
    }


def inspect(catalog: Catalog, image: Image, version: tuple[int, ...]) -> JSONObject:
    document, claim = catalog.document(image), catalog.claim_of(image)
    last_step = (document.get("history") or [{}])[-1]
    result: JSONObject = {
        "Id": image.id,
        **_name_lists(catalog.names(image)),
        "Parent": claim.parent,
        "Comment": document.get("comment") or last_step.get("comment", ""),
        "DockerVersion": document.get("docker_version", ""),
        "Author": document.get("author", ""),
        "Config": docker_config(document.get("config")),
        "Architecture": document.get("architecture", ""),
        "Os": document.get("os") or "linux",
        "Size": sum(catalog.layers(image).values()),
        "GraphDriver": {"Name": "overlay2" if catalog.daemon.metadata.snapshotter.use_overlay else "vfs", "Data": {}},
        "RootFS": {"Type": "layers", "Layers": document["rootfs"]["diff_ids"]},
        "Metadata": {"LastTagTime": format_time(claim.tagged_at)},
    }
    if version < (1, 44):
        result |= {"VirtualSize": result["Size"], "Created": format_time(0)}
    if version < (1, 45):
        result["Container"] = document.get("container", "")
        result["ContainerConfig"] = docker_config(document.get("container_config"))
    return result | {key.title(): document[key] for key in ("created", "variant") if document.get(key)}


def history(catalog: Catalog, image: Image) -> list[JSONObject]:
    """Return the steps that have made an image, the last first."""
    sizes = iter(catalog.layers(image).values())
    steps = [
        {
            "Id": "<missing>",
            "Created": created_at(entry) // SECOND,
            "CreatedBy": entry.get("created_by", ""),
            "Comment": entry.get("comment", ""),
            "Size": 0 if entry.get("empty_layer") else next(sizes, 0),
            "Tags": None,
        }
        for entry in catalog.document(image).get("history") or ()
    ]
    ancestor: Image | None = image
    for number in range(len(steps), 0, -1):
        if ancestor and len(catalog.document(ancestor).get("history") or ()) == number:
            steps[number - 1] |= {"Id": ancestor.id, "Tags": _name_lists(catalog.names(ancestor))["RepoTags"] or None}
            ancestor = catalog.node.find(catalog.claim_of(ancestor).parent)
    return steps[::-1]
