"""A model that finds scratches: the sharpest edge in a frame of an even surface."""

from pathlib import Path

from onnx import parser

GRAPH = """
<ir_version: 8, opset_import: ["": 17]>
inspector (float[n, 1, 32, 32] frame) => (bool[n] scratched)
<float[1, 1, 3, 3] laplace = {0, -1, 0, -1, 4, -1, 0, -1, 0}, float limit = {0.5}>
{
    edges = Conv(frame, laplace)
    sharpest = ReduceMax<axes = [1, 2, 3], keepdims = 0>(edges)
    scratched = Greater(sharpest, limit)
}
"""


def build() -> bytes:
    return parser.parse_model(GRAPH).SerializeToString()


if __name__ == "__main__":
    Path("model.onnx").write_bytes(build())
