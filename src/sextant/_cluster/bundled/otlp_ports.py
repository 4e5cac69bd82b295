"""The bundled collector gives up the node's IP for a telemetry agent that an administrator installs."""

import logging
from http import HTTPStatus

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.kinds import hostports
from sextant._shared.kube.kinds.hostports import OTLP_KEY, POLICY_NAME, POLICY_NAMESPACE, PortPolicy
from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import USER_PREFIX
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes
from sextant._systems.kubernetes.apiserver.server import ApiServer

logger = logging.getLogger("sextant.cluster")


class OTLPHostPorts(BasePlugin):
    """Adds a namespace to ``otlp`` in the port policy when an administrator gives a DaemonSet in it an OTLP host port.

    Only a user who may do everything counts. A service account never does: an operator acts for whoever writes its
    custom resources.
    """

    name = "OTLPHostPorts"

    def __init__(self, server: ApiServer) -> None:
        self._server = server
        self._config_maps = server.registry.store_of("", "configmaps")

    async def validate(self, request: AdmissionRequest) -> None:
        if not request.concerns("apps", "daemonsets") or request.user.name.startswith(USER_PREFIX):
            return
        if not _has_otlp_ports(request.new) or _has_otlp_ports(request.old):
            return
        if not (await self._server.chain.authorizer.authorize(Attributes(request.user, "*", "*", "*", "*"))).allowed:
            return
        namespace, policy = request.namespace, await self._policy()
        if namespace in policy.otlp or policy.namespace_refusal(namespace):
            return
        request.warn(
            f"pods of the namespace {namespace} get the OTLP ports of the node's IP; the bundled collector keeps "
            f"127.0.0.1 and its Service. To undo that, remove it from '{OTLP_KEY}' in the ConfigMap "
            f"{POLICY_NAMESPACE}/{POLICY_NAME}"
        )

        def grant_if_stored(reply: Reply) -> None:
            if isinstance(reply, Response) and reply.status < HTTPStatus.MULTIPLE_CHOICES and not request.dry_run:
                self._server.spawn(self._grant(namespace), "OTLP ports")

        request.on_reply.append(grant_if_stored)

    async def _policy(self) -> PortPolicy:
        with suppress_status(404):
            return PortPolicy.parse((await self._config_maps.get(POLICY_NAMESPACE, POLICY_NAME)).get("data") or {})
        return PortPolicy()

    async def _grant(self, namespace: str) -> None:
        async def transform(live: JSONObject | None) -> JSONObject:
            config_map = live or {"metadata": {"name": POLICY_NAME, "namespace": POLICY_NAMESPACE}}
            data = config_map.get("data") or {}
            lines = dict.fromkeys([*data.get(OTLP_KEY, "").splitlines(), namespace])
            return {**config_map, "data": data | {OTLP_KEY: "".join(f"{line}\n" for line in lines)}}

        try:
            await self._config_maps.update(POLICY_NAMESPACE, POLICY_NAME, transform, allow_create=True)
        except (StatusError, StoreError) as error:  # the pods' events then say what to add
            logger.warning("the namespace %s was not given the OTLP ports: %s", namespace, error)


def _has_otlp_ports(daemon_set: JSONObject | None) -> bool:
    pod_spec = daemon_set["spec"]["template"]["spec"] if daemon_set else {}
    return any(claim.is_otlp_host_port for claim in hostports.pod_claims("", pod_spec))
