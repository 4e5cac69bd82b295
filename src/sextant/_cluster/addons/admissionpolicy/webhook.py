"""The policy webhook server: TLS on loopback by default, under a secret path, with a key generated per process."""

import base64
import logging
import secrets
from contextlib import AsyncExitStack
from datetime import timedelta
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from sextant._cluster.addons.admissionpolicy.evaluator import Evaluator
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import not_found, text_page
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.selfsigned import make_certificate
from sextant._shared.wire.tls import ServerTLS
from sextant._shared.wire.urls import join_host_port

MAX_REVIEW_BYTES = 8 << 20

logger = logging.getLogger("sextant.policies")


class _Review(msgspec.Struct):
    request: JSONObject


_VALID = timedelta(days=7300)
"""The certificate's validity period.

Half of it is backdated, so that a clock that is set back does not break admission.
"""


class Webhook:
    """The admission webhook server.

    Once it is started, ``url`` and ``ca_bundle`` are the values for a webhook configuration.
    """

    url: str
    ca_bundle: str

    def __init__(self, address: str = "127.0.0.1") -> None:
        self._address = address
        self.evaluators: dict[str, Evaluator] = {}
        self._prefix = f"/validate/{secrets.token_hex(16)}"
        self._closing = AsyncExitStack()

    async def start(self, host: Host) -> None:
        keys = Path(self._closing.enter_context(TemporaryDirectory(prefix="sextant-policies-")))
        certificate, key = keys / "tls.crt", keys / "tls.key"
        make_certificate(
            certificate,
            key,
            [self._address],
            host.clock.now() - _VALID.total_seconds() / 2,
            owner="policies",
            valid=_VALID,
        )
        tls = ServerTLS(str(certificate), str(key))
        self.ca_bundle = base64.b64encode(certificate.read_bytes()).decode()
        server = HttpServer(self._handle, [TCPListener(self._address, tls=tls, free_bind=True)], clock=host.clock)
        await server.start(host)
        self._closing.push_async_callback(server.stop)
        self.url = f"https://{join_host_port(self._address, server.addresses[0][1])}{self._prefix}"

    async def stop(self) -> None:
        await self._closing.aclose()

    async def _handle(self, request: Request) -> Response:
        prefix, _, name = request.path.rpartition("/")
        evaluator = self.evaluators.get(name)
        if evaluator is None or not secrets.compare_digest(prefix.encode(), self._prefix.encode()):
            return not_found()
        try:
            asked = msgspec.json.decode(await request.body(MAX_REVIEW_BYTES), type=_Review).request
            response = await evaluator.review(asked)
        except (msgspec.DecodeError, RecursionError) as error:
            return text_page(400, f"not an AdmissionReview: {error}")
        except WasmError as error:
            logger.warning("%s failed: %r", name, str(error))
            # An HTTP error would leave it to the failure policy, and so admit any object that crashes the module.
            denial = {"allowed": False, "status": {"code": 500, "message": f"the policy failed: {error}"}}
            response = {"allowed": True} if evaluator.spec.mode == "monitor" else denial
        review = {
            "apiVersion": "admission.k8s.io/v1",
            "kind": "AdmissionReview",
            "response": {"uid": asked.get("uid"), **response},
        }
        return Response(200, [("content-type", "application/json")], msgspec.json.encode(review))
