"""Types of Kubernetes' objects, such as ``Pod`` and ``PodInput``, and resource constants that carry them.

Type checkers and editors read the TypedDicts in ``__init__.pyi``. At run time each of them is ``dict``, and each
constant equals the one of its name in ``client.resources``.
"""

from sextant._shared.kube.client.generics import ObjectList
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.types.index import RESOURCES, TYPE_NAMES

globals().update(dict.fromkeys(TYPE_NAMES, dict))
globals().update({name: ResourceType(*arguments) for name, arguments in RESOURCES.items()})

__all__ = ["ObjectList", *RESOURCES, *TYPE_NAMES]  # noqa: PLE0604 - both hold strings
