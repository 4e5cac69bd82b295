"""Namespaced objects that name an address or a file, and the systems that act on them."""

from sextant._cluster.addons.admissionpolicy.factory import PoliciesConfig, PolicyServer
from sextant._cluster.addons.pipelines.controller import Pipelines, PipelinesConfig
from sextant._cluster.addons.pipelines.model.kinds import TASKRUNS
from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.resources import ResourceType
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.pilot import Pilot
from tests.support.onnxmodels import serving

MODELS = ResourceType("serving.kserve.io", "v1beta1", "inferenceservices", "InferenceService")
POLICIES = ResourceType("policies.kubewarden.io", "v1", "admissionpolicies", "AdmissionPolicy")
ISSUERS = ResourceType("security.istio.io", "v1", "requestauthentications", "RequestAuthentication")


def model(uri, runtime="model"):
    return MODELS, {"predictor": {runtime: {"storageUri": uri}}}


def bundled(bundle):
    params = as_pairs({"bundle": bundle, "name": "t", "kind": "task"})
    return TASKRUNS, {"taskRef": {"resolver": "bundles", "params": params}}


ADDRESS_CASES = {
    "storageUri over HTTP": lambda address: model(f"http://{address}/m.onnx"),
    "storageUri in a registry": lambda address: model(f"oci://{address}/m", "onnx"),
    "module over HTTP": lambda address: (POLICIES, {"module": f"http://{address}/x", "rules": []}),
    "module in a registry": lambda address: (POLICIES, {"module": f"{address}/x", "rules": []}),
    "bundle": lambda address: bundled(f"{address}/b"),
    "step image": lambda address: (
        TASKRUNS,
        {"taskSpec": {"steps": [{"image": f"{address}/i", "args": ["a"], "onError": "continue"}]}},
    ),
    "jwksUri": lambda address: (ISSUERS, {"jwtRules": [{"issuer": "a", "jwksUri": f"http://{address}/keys"}]}),
    "jwks_uri": lambda address: (ISSUERS, {"jwtRules": [{"issuer": "a", "jwks_uri": f"http://{address}/keys"}]}),
    "issuer": lambda address: (ISSUERS, {"jwtRules": [{"issuer": f"http://{address}"}]}),
}
FILE_CASES = {
    "storageUri as a URL": lambda path: model(path.as_uri()),
    "storageUri as a path": lambda path: model(str(path), "triton"),
    "module as a file": lambda path: (POLICIES, {"module": path.as_uri(), "rules": []}),
}


def system_of(cluster, resource):
    if resource is MODELS:
        return serving(kubeconfig=str(cluster.kubeconfig))
    if resource is POLICIES:
        return running({"policies": PolicyServer(cluster.client(), PoliciesConfig())})
    if resource is TASKRUNS:
        return running({"pipelines": Pipelines(cluster.client(), PipelinesConfig())})
    silent = dict.fromkeys(("grpc_address", "secure_grpc_address", "monitoring_address", "https_address"), "")
    return running({"mesh": Pilot(MeshConfig(**silent), cluster.client())})
