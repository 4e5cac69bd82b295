"""Tiny ONNX models, and a server for them."""

import contextlib
import json
import struct

import pytest

from sextant._cluster.addons.inference.config import InferenceConfig
from sextant._cluster.addons.inference.server import InferenceServer
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient

pytest.importorskip("onnxruntime", reason="onnxruntime is not installed")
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


def times_external(location):
    """A ``times`` model whose factors are in the file ``location``: see ``factors``."""
    parsed = parser.parse_model(
        '<ir_version: 8, opset_import: ["": 17]> g (float[n, 2] x) => (float[n, 2] y)'
        "<float[1] k = {0}, int64[1] z = {0}> { i = Cast<to = 7>(x) j = Mul(i, z) f = Gather(k, j) y = Mul(x, f) }"
    )
    weights = parsed.graph.initializer[0]
    weights.ClearField("float_data")
    weights.dims[0] = 1 << 16
    weights.data_location = weights.EXTERNAL
    weights.external_data.add(key="location", value=location)
    return parsed.SerializeToString()


def factors(factor):
    return struct.pack("<f", factor) * (1 << 16)


def slow():
    """A model that multiplies matrices ``x`` times, each in some microseconds."""
    body = "b (int64 i, bool c, float[32, 32] a) => (bool d, float[32, 32] m) { d = Identity(c) m = MatMul(a, a) }"
    return model(
        "(int64[1] x) => (float y) <int64[2] s = {32, 32}, bool t = {1}> { n = Squeeze(x) z = ConstantOfShape(s)"
        f" r = Loop(n, t, z) <body = {body}> y = ReduceSum<keepdims = 0>(r) }}"
    )


async def metric(server, sample):
    """The value of one sample of the server's metrics."""
    lines = (await server.http.request("GET", "/metrics")).body.decode().splitlines()
    return next(float(line.rpartition(" ")[2]) for line in lines if line.startswith(f"{sample} "))
