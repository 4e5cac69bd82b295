"""How the inference server is made."""

from sextant.foundation.registry import Deps, Factory
from sextant.inference.config import InferenceConfig
from sextant.inference.server import InferenceServer


def create(config: InferenceConfig, _requires: Deps) -> InferenceServer:
    """Serves ONNX models by the Open Inference Protocol, over HTTP and gRPC."""
    return InferenceServer(config)


FACTORY = Factory("system", "inference", InferenceConfig, create)
