"""Tiny ONNX models, and a server for them."""

import contextlib
import json

import pytest

from sextant.addons.inference.config import InferenceConfig
from sextant.addons.inference.server import InferenceServer
from sextant.foundation.lifecycle import running
from sextant.wire.http.client import HttpClient

parser = pytest.importorskip("onnx.parser")


def model(graph):
    return parser.parse_model(f'<ir_version: 8, opset_import: ["": 17]> g {graph}').SerializeToString()


def times(factor):
    return model(f"(float[n, 2] x) => (float[n, 2] y) <float k = {{{factor}}}> {{ y = Mul(x, k) }}")


def echo(element):
    return model(f"({element}[n] x) => ({element}[n] y) {{ y = Identity(x) }}")


def put(path, data):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    return path


@contextlib.asynccontextmanager
async def serving(**settings):
    server = InferenceServer(InferenceConfig(http_port=0, grpc_port=0, repository_poll_secs=0.02, **settings))
    async with running({"inference": server}):
        server.http = HttpClient(server.url)
        try:
            yield server
        finally:
            await server.http.close()


def question(**changes):
    return json.dumps({"inputs": [{"name": "x", "datatype": "FP32", "shape": [1, 2], "data": [1, 2], **changes}]})


async def factor_of(server, name):
    """What a ``times`` model multiplies by, or the status of the refusal."""
    reply = await server.http.request("POST", f"/v2/models/{name}/infer", body=question().encode())
    return json.loads(reply.body)["outputs"][0]["data"][0] if reply.status == 200 else reply.status
