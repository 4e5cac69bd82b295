"""A local mesh whose Envoys run the injector's bootstrap and environment, moved to free ports of loopback."""

import asyncio
import json
import re

from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.mesh.ca.identity import Identity
from sextant._systems.mesh.generate.envoy import address, static_cluster
from sextant._systems.mesh.inject.bootstrap import bootstrap
from sextant._systems.mesh.inject.pods import InjectionConfig, inject
from sextant._tools.testkit.mesh import LocalMesh
from sextant._tools.testkit.ports import free_port
from tests.support.meshes import ENVOY


class InjectedMesh(LocalMesh):
    """Each pod belongs to a Deployment of its name. ``annotations`` are those of the pods that are yet to start."""

    def __init__(self):
        super().__init__()
        self.annotations, self.containers, self.ports = {}, {}, {}

    async def start_pod(self, kind, pod, account, labels, host="127.0.0.1"):
        """Start a proxy without waiting for it."""
        annotations = {"sidecar.istio.io/interceptionMode": "NONE", **self.annotations}
        if kind == "router":
            annotations["inject.istio.io/templates"] = "gateway"
        owner = {"kind": "ReplicaSet", "name": f"{pod}-5d8f", "controller": True}
        meta = {"generateName": f"{pod}-5d8f-", "ownerReferences": [owner], "annotations": annotations}
        meta["labels"] = {**labels, "pod-template-hash": "5d8f"}
        spec = {"serviceAccountName": account, "containers": [{"name": "app"}]}
        injected = inject(self._world, InjectionConfig(), {"metadata": meta, "spec": spec}, self._namespace)
        status = {"podIP": "" if host == "127.0.0.1" else host}
        self._add("Pod", pod, injected["metadata"], spec=injected["spec"], status=status)
        proxy = self.containers[pod] = injected["spec"]["containers" if kind == "router" else "initContainers"][-1]
        ports = self.ports[pod] = {port: free_port() for port in (15002, 15020, 15021, 15090)}
        variables = {"POD_NAME": pod, "POD_NAMESPACE": self._namespace, "INSTANCE_IP": host}

        def expanded(text):
            text = re.sub(r"\b150(02|20|21|90)\b", lambda match: str(ports[int(match[0])]), text)
            return re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], text).replace("0.0.0.0", "127.0.0.1")

        document, admin = json.loads(expanded(proxy["args"][-1])), f"unix://{self._directory / pod}"
        document["node"]["metadata"]["BIND_ADDRESS"] = host
        plain = bootstrap({}, f"127.0.0.1:{self.addresses['xds'][1]}", address(admin, 0), token=pod)
        document |= {key: plain[key] for key in ("admin", "dynamic_resources", "cluster_manager")}
        document["stats_flush_interval"] = "0.5s"
        document["stats_eviction_interval"] = "1s"
        document["layered_runtime"]["layers"][0]["static_layer"]["tracing.opentelemetry.flush_interval_ms"] = 200
        clusters = document["static_resources"]["clusters"]
        clusters[:2] = [*plain["static_resources"]["clusters"], static_cluster("admin", admin, 0)]
        self._tokens.known[pod] = Identity(self._namespace, account, pod)
        if kind == "sidecar":
            self._clients[pod] = ports[15002]
        flags = ("--disable-hot-restart", "--concurrency", "1", "--drain-strategy", "immediate", "--drain-time-s", "0")
        environment = {entry["name"]: expanded(entry["value"]) for entry in proxy["env"] if "value" in entry}
        self._proxies[pod] = await asyncio.create_subprocess_exec(
            ENVOY, *flags, "-l", "error", "--config-yaml", json.dumps(document), env=environment
        )

    async def _proxy(self, *arguments):
        await self.start_pod(*arguments)
        await self.settle()

    async def ask(self, pod, port, path, headers=None):
        """Return the status and text with which one of a proxy's own ports answers; status 0 if it does not."""
        client = HttpClient(f"http://127.0.0.1:{self.ports[pod][port]}")
        try:
            response = await client.request("GET", path, headers=(headers or {}).items())
        except TransportError:
            return 0, ""
        finally:
            await client.close()
        return response.status, response.body.decode()

    async def series(self, pod, metric, **wanted):
        """Return the labels, with ``value``, of a proxy's series of a metric that have the ``wanted`` labels."""
        _, text = await self.ask(pod, 15020, "/stats/prometheus")
        found = [
            dict(re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', labels), value=float(value))
            for labels, value in re.findall(rf"^{metric}{{(.*)}} (\S+)$", text, re.MULTILINE)
        ]
        return [labels for labels in found if wanted.items() <= labels.items()]
