"""ONNX models made on the spot. Their weights are random: they are good for speed and shapes only."""

from typing import Any

import numpy as np
from onnx import TensorProto, helper, numpy_helper

FRAME = (1, 224, 224, 3)
_BLOCKS = ((16, 1), (32, 2), (32, 1), (64, 2), (64, 1), (128, 2), *[(128, 1)] * 5, (256, 2), (256, 1))


def inspection_model() -> bytes:
    """MobileNetV1 of width 0.25, from a camera's RGB bytes to two classes."""
    random = np.random.default_rng(0)
    nodes: list[Any] = []
    weights: list[Any] = []

    def layer(operator: str, *more: str, **attributes: Any) -> None:
        last = nodes[-1].output[0] if nodes else "frame"
        nodes.append(helper.make_node(operator, [last, *more], [f"t{len(nodes)}"], **attributes))

    def convolve(before: int, after: int, size: int, stride: int = 1, groups: int = 1) -> None:
        shape = (after, before // groups, size, size)
        values = random.normal(0, (2 / np.prod(shape[1:])) ** 0.5, shape).astype(np.float32)
        weights.append(numpy_helper.from_array(values, f"w{len(weights)}"))
        layer("Conv", weights[-1].name, strides=[stride] * 2, pads=[size // 2] * 4, group=groups)
        layer("Relu")

    layer("Transpose", perm=[0, 3, 1, 2])
    layer("Cast", to=TensorProto.FLOAT)
    convolve(3, channels := 8, 3, 2)
    for width, stride in _BLOCKS:
        convolve(channels, channels, 3, stride, channels)
        convolve(channels, channels := width, 1)
    layer("GlobalAveragePool")
    convolve(channels, 2, 1)
    layer("Flatten")
    frame = helper.make_tensor_value_info("frame", TensorProto.UINT8, FRAME)
    scores = helper.make_tensor_value_info(nodes[-1].output[0], TensorProto.FLOAT, (1, 2))
    graph = helper.make_graph(nodes, "inspection", [frame], [scores], weights)
    return bytes(
        helper.make_model(graph, ir_version=8, opset_imports=[helper.make_opsetid("", 17)]).SerializeToString()
    )
