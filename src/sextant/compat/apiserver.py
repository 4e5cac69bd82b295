"""What only earlier releases' callers of the API server need."""

from collections.abc import Callable
from typing import Any

from sextant.apimachinery.status import failure
from sextant.apiserver.request.context import RequestContext

Decode = Callable[[Any, int], Any]
CEL_WARNING = "x-kubernetes-validations: CEL rules are stored but not evaluated by this server"
CONVERSION_UNSUPPORTED = (
    "conversion webhooks are not called by this server: versions are converted as with the strategy None "
    "(apiVersion is rewritten)"
)


async def not_implemented(_self: object, context: RequestContext, _registered: object) -> None:
    raise failure(501, "NotImplemented", f"pods/{context.info.subresource} is not implemented by this server")
