"""Make an ONNX model of timm's MobileNetV3-Small, which is published as weights only, without PyTorch."""

import json
from pathlib import Path
from typing import Any

import numpy as np
from onnx import TensorProto, helper, numpy_helper

REPOSITORY = "timm/mobilenetv3_small_100.lamb_in1k"
SIDE = 224
"""The size of the pictures that the model was trained on."""

_MEAN, _DEVIATION = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
_STAGES = {1: (2, 2, "Relu"), 2: (3, 2, "HardSwish"), 3: (2, 1, "HardSwish"), 4: (3, 2, "HardSwish")}
"""The stages of inverted residual blocks: the number of blocks, the first one's stride, and the activation."""


def build(weights: Path) -> bytes:
    """Return the model for RGB bytes of the shape ``[N, SIDE, SIDE, 3]``."""
    return _MobileNet(_safetensors(weights)).build()


def _safetensors(file: Path) -> dict[str, np.ndarray]:
    data = file.read_bytes()
    header_end = 8 + int.from_bytes(data[:8], "little")
    tensors = {}
    for name, entry in json.loads(data[8:header_end]).items():
        if entry.get("dtype") == "F32":
            start, end = (header_end + offset for offset in entry["data_offsets"])
            tensors[name] = np.frombuffer(data[start:end], "<f4").reshape(entry["shape"])
    return tensors


class _MobileNet:
    """The graph over timm's weights, with batch normalization folded into the convolutions."""

    def __init__(self, weights: dict[str, np.ndarray]) -> None:
        self._weights = weights
        self._nodes: list[Any] = []
        self._constants: list[Any] = []

    def _node(self, operator: str, *inputs: str | np.ndarray, **attributes: Any) -> str:
        names = [one if isinstance(one, str) else self._constant(one) for one in inputs]
        name = f"t{len(self._nodes)}"
        self._nodes.append(helper.make_node(operator, names, [name], name, **attributes))
        return name

    def _constant(self, values: np.ndarray) -> str:
        name = f"w{len(self._constants)}"
        self._constants.append(numpy_helper.from_array(values.astype(np.float32), name))
        return name

    def _layer(self, operator: str, x: str, name: str, **attributes: Any) -> str:
        return self._node(operator, x, self._weights[f"{name}.weight"], self._weights[f"{name}.bias"], **attributes)

    def _convolve(self, x: str, convolution: str, norm: str, stride: int = 1) -> str:
        kernel = self._weights[f"{convolution}.weight"]
        gain, bias, mean, variance = (
            self._weights[f"{norm}.{part}"] for part in ("weight", "bias", "running_mean", "running_var")
        )
        scale = gain / np.sqrt(variance + 1e-5)
        folded = (kernel * scale[:, None, None, None], bias - mean * scale)
        groups = len(kernel) if convolution.endswith("conv_dw") else 1
        return self._node("Conv", x, *folded, group=groups, strides=[stride] * 2, pads=[kernel.shape[-1] // 2] * 4)

    def _squeeze_and_excite(self, x: str, block: str) -> str:
        if f"{block}.se.conv_reduce.weight" not in self._weights:
            return x
        gate = self._node("GlobalAveragePool", x)
        gate = self._node("Relu", self._layer("Conv", gate, f"{block}.se.conv_reduce"))
        gate = self._node("HardSigmoid", self._layer("Conv", gate, f"{block}.se.conv_expand"), alpha=1 / 6)
        return self._node("Mul", x, gate)

    def _inverted_residual(self, x: str, block: str, activation: str, stride: int = 1) -> str:
        x = self._node(activation, self._convolve(x, f"{block}.conv_pw", f"{block}.bn1"))
        x = self._node(activation, self._convolve(x, f"{block}.conv_dw", f"{block}.bn2", stride))
        x = self._squeeze_and_excite(x, block)
        return self._convolve(x, f"{block}.conv_pwl", f"{block}.bn3")

    def _stem(self) -> str:
        x = self._node("Transpose", "image", perm=[0, 3, 1, 2])
        x = self._node("Cast", x, to=TensorProto.FLOAT)
        mean, deviation = (255 * np.reshape(values, (3, 1, 1)) for values in (_MEAN, _DEVIATION))
        self._weights["conv_stem.weight"] = self._weights["conv_stem.weight"] / deviation
        x = self._node("Sub", x, np.broadcast_to(mean, (3, SIDE, SIDE)))  # onnxruntime broadcasts slowly over channels
        x = self._node("HardSwish", self._convolve(x, "conv_stem", "bn1", 2))
        x = self._node("Relu", self._convolve(x, "blocks.0.0.conv_dw", "blocks.0.0.bn1", 2))
        x = self._squeeze_and_excite(x, "blocks.0.0")
        return self._convolve(x, "blocks.0.0.conv_pw", "blocks.0.0.bn2")

    def _head(self, x: str) -> None:
        x = self._node("HardSwish", self._convolve(x, "blocks.5.0.conv", "blocks.5.0.bn1"))
        x = self._node("GlobalAveragePool", x)
        x = self._node("HardSwish", self._layer("Conv", x, "conv_head"))
        self._layer("Gemm", self._node("Flatten", x), "classifier", transB=1)
        self._nodes[-1].output[0] = "logits"

    def build(self) -> bytes:
        x = self._stem()
        for stage, (blocks, stride, activation) in _STAGES.items():
            x = self._inverted_residual(x, f"blocks.{stage}.0", activation, stride)
            for number in range(1, blocks):
                x = self._node("Add", x, self._inverted_residual(x, f"blocks.{stage}.{number}", activation))
        self._head(x)
        image = helper.make_tensor_value_info("image", TensorProto.UINT8, ("batch", SIDE, SIDE, 3))
        logits = helper.make_tensor_value_info("logits", TensorProto.FLOAT, ("batch", 1000))
        graph = helper.make_graph(self._nodes, "mobilenetv3_small", [image], [logits], self._constants)
        model = helper.make_model(graph, ir_version=8, opset_imports=[helper.make_opsetid("", 17)])
        return bytes(model.SerializeToString())
