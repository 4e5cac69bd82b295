"""Types of Kubernetes' objects, such as ``Pod`` and ``PodInput``, and resource constants that carry them."""

from sextant._shared.kube.client.types import *  # noqa: F403 - over a thousand names, generated from Kubernetes' schemas
from sextant._shared.kube.client.types import __all__ as __all__  # type: ignore[attr-defined]  # noqa: PLC0414
