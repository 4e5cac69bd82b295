"""The catalogue: the Tasks that come with Sextant."""

import json
from importlib import resources

from sextant._shared.images.oci.reference import parse_reference


def catalogue_text(image: str) -> str:
    """Return the Tasks as YAML, with steps that run in ``image``."""
    text = resources.files("sextant._cluster.addons.pipelines").joinpath("catalogue.yaml").read_text()
    return text.replace("TOOLS", json.dumps(str(parse_reference(image))))
