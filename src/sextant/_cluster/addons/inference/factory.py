"""The factory of the inference server."""

from sextant._cluster.addons.inference.config import InferenceConfig
from sextant._cluster.addons.inference.server import InferenceServer
from sextant._shared.foundation.registry import Deps, Factory


def create(config: InferenceConfig, _requires: Deps) -> InferenceServer:
    """Serves ONNX models by the Open Inference Protocol, over HTTP and gRPC."""
    return InferenceServer(config)


FACTORY = Factory("system", "inference", InferenceConfig, create)
