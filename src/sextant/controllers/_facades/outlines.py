"""Reads a Compose service's outline from the objects that ``sextant compose`` has made. No I/O."""

import json
import re
from collections.abc import Iterable, Iterator

import msgspec

from sextant.api._facades import COMPLETED, OUTLINE_ANNOTATION, Outline, published_ports
from sextant.api._projects import DEPENDS_ON_ANNOTATION
from sextant.api.docker_annotations import annotation
from sextant.foundation.jsonio import JSONObject

_JOB_MODE = re.compile(r'"mode":"\w+-job"')


def written_outline(service: JSONObject) -> Outline | None:
    """Return the outline on a headless Service, or None if it has no readable one, as when 0.4.0 has made it."""
    try:
        return msgspec.json.decode(annotation(service, OUTLINE_ANNOTATION), type=Outline)
    except msgspec.DecodeError:
        return None


def inferred_outline(definition: JSONObject) -> Outline:
    """Return what the ConfigMap with a service's settings tells. Its values are JSON whose end may be cut off."""
    settings = definition.get("data") or {}
    entries = _whole_objects(settings.get("ports", ""))
    is_job = bool(_JOB_MODE.search(settings.get("deploy", "")))
    return Outline(settings.get("image") or settings["image-id"], is_job, published_ports(entries))


def _whole_objects(text: str) -> Iterator[JSONObject]:
    """Yield the objects of a JSON list, up to the one at which the text is cut off."""
    decoder, end = json.JSONDecoder(), 0
    while (start := text.find("{", end)) >= 0:
        try:
            entry, end = decoder.raw_decode(text, start)
        except json.JSONDecodeError:
            return
        yield entry


def awaited_to_complete(services: Iterable[JSONObject]) -> set[str]:
    """Return the names of the services whose success one of these headless Services awaits."""
    entries = (entry for service in services for entry in annotation(service, DEPENDS_ON_ANNOTATION).split(","))
    return {entry.partition("=")[0] for entry in entries if entry.endswith(f"={COMPLETED}")}
