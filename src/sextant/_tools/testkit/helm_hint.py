"""The advice for a chart that Helm refuses because cert-manager's kinds are not served.

Helm finds that out from discovery and stops, so the API server never sees the objects. All that it can tell is that
Helm has read discovery and written nothing since.
"""

from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.server import ApiServer

_HINT = "If Helm found no kind Certificate or Issuer in cert-manager.io, add --cert-manager to 'sextant test'."


class HelmHint:
    """``text`` is the advice, or empty if Helm's last requests give no cause for it."""

    def __init__(self) -> None:
        self.text = ""

    def install(self, server: ApiServer) -> None:
        server.routes.middlewares.append(self._observing)

    def _observing(self, handler: ApiHandler) -> ApiHandler:
        async def handle(context: RequestContext) -> Reply:
            if context.request.headers.get("user-agent").lower().startswith("helm/"):
                if context.info.path == "/apis":
                    self.text = _HINT
                elif context.request.method != "GET" and context.info.resource != "customresourcedefinitions":
                    self.text = ""  # the folder crds/ is installed before the kinds are looked up
            return await handler(context)

        return handle
