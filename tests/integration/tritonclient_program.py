"""Uses the server at ``argv[1]`` through tritonclient, which needs an environment of its own for its protobuf."""

import queue
import sys

import numpy as np
from tritonclient import grpc, http
from tritonclient.utils import np_to_triton_dtype

ECHOED = {name: np.array([0, 1, 200], name) for name in ("bool", "uint8", "int16", "uint64", "float16", "double")}
ECHOED["string"] = np.array(["größe".encode(), b""], object)
PAIRS = np.arange(2_000_000, dtype=np.float32).reshape(-1, 2)


def inputs(protocol, array, **options):
    return [
        protocol.InferInput("x", list(array.shape), np_to_triton_dtype(array.dtype)).set_data_from_numpy(
            array, **options
        )
    ]


for protocol, as_json in ((http, {}), (grpc, {"as_json": True})):
    with protocol.InferenceServerClient(sys.argv[1]) as client:
        assert client.is_server_live()
        assert client.is_server_ready()
        assert "binary_tensor_data" in client.get_server_metadata(**as_json)["extensions"]
        assert client.get_model_metadata("m", **as_json)["versions"] == ["2", "10"]
        assert "TYPE_STRING" in str(client.get_model_config("string"))
        for name, array in ECHOED.items():
            np.testing.assert_array_equal(client.infer(name, inputs(protocol, array)).as_numpy("y"), array, strict=True)
        np.testing.assert_array_equal(client.infer("m", inputs(protocol, PAIRS), "2").as_numpy("y"), 2 * PAIRS)
        assert int(client.get_inference_statistics("m", "2", **as_json)["model_stats"][0]["inference_count"]) == 1
        client.unload_model("m")
        assert not client.is_model_ready("m")
        assert "UNAVAILABLE" in str(client.get_model_repository_index())
        client.load_model("m")
        assert client.is_model_ready("m")

with http.InferenceServerClient(sys.argv[1]) as client:
    as_text = inputs(http, PAIRS[:1], binary_data=False)
    result = client.infer(
        "m",
        as_text,
        outputs=[http.InferRequestedOutput("y", binary_data=False)],
        request_compression_algorithm="deflate",
    )
    assert result.as_numpy("y").tolist() == [[0, 10]]

with grpc.InferenceServerClient(sys.argv[1]) as client:
    answers = queue.Queue()
    client.start_stream(lambda result, error: answers.put(error or result), compression_algorithm="gzip")
    for name in ("none", "m"):
        client.async_stream_infer(name, inputs(grpc, PAIRS[:1]))
    assert "unknown model" in str(answers.get(timeout=30))
    assert answers.get(timeout=30).as_numpy("y").tolist() == [[0, 10]]
