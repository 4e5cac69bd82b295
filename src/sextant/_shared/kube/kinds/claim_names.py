"""The names of the claims that hold a Compose project's volumes, whoever runs the project."""

import hashlib

from sextant._shared.kube.kinds.project_names import resource_name


def object_name(text: str) -> str:
    """Return an object's name for a Compose name such as ``shop_db-data``. A long one ends in a hash."""
    name = resource_name(text)
    return name if len(text) <= 45 else f"{name[:45].rstrip('-')}-{digest(text)}"


def anonymous_claim_name(prefix: str, target: str) -> str:
    """Return the name for the anonymous volume at the path ``target``. ``prefix`` is ``PROJECT-SERVICE``."""
    return f"{object_name(prefix)}-{digest(target)}"


def digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:6]
