"""Types of Kubernetes' objects, such as ``Pod`` and ``PodInput``, and resource constants that carry them.

Type checkers and editors read the TypedDicts in ``__init__.pyi``. At run time each of them is ``dict``, annotated
with the OpenAPI definition that ``@crd`` takes its schema from. Each constant equals the one of its name in
``client.resources``.
"""

from typing import Annotated

from msgspec import Meta

from sextant._shared.kube.client.generics import OPENAPI_NAME, ObjectList
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.types.index import DEFINITIONS, RESOURCES

for _definition, _names in DEFINITIONS.items():
    # Without a title, all would have one hash in typing's cache.
    _meta = Meta(title=_definition, extra={OPENAPI_NAME: _definition})
    globals().update(dict.fromkeys(_names, Annotated[dict, _meta]))
globals().update({name: ResourceType(*arguments) for name, arguments in RESOURCES.items()})

__all__ = ["ObjectList", *RESOURCES, *(name for names in DEFINITIONS.values() for name in names)]  # noqa: PLE0604 - strings
