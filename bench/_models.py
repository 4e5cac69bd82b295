"""Pretrained models from Hugging Face, and real inputs for them. This needs the ``bench`` extra.

ResNet-18 is published as weights only, so its graph is built here. Built models are kept in ``build/models``.
"""

import codecs
import contextlib
import io
import json
import logging
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
from onnx import TensorProto, helper, numpy_helper

from sextant.addons.inference.session import load_library
from sextant.addons.inference.tensors import Tensor
from sextant.foundation.extras import import_extra

RESNET, MINILM = "timm/resnet18.a1_in1k", "Xenova/all-MiniLM-L6-v2"
BUILT = Path(__file__).parents[1] / "build" / "models"
PHOTOS = ("chelsea", "coffee", "rocket", "astronaut")
"""The colour photographs that come with scikit-image."""
_MEAN, _DEVIATION = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)


def download(repository: str, file: str) -> Path:
    return Path(import_extra("huggingface_hub", "bench").hf_hub_download(repository, file))


def resnet(side: int, precision: str) -> Path:
    """Return ResNet-18 for RGB bytes of the shape ``[N, side, side, 3]``, in FP32 or statically quantized to INT8."""
    file = BUILT / f"resnet18-{side}-{precision}.onnx"
    if not file.exists():
        BUILT.mkdir(parents=True, exist_ok=True)
        unfinished = file.with_suffix(".part")
        if precision == "FP32":
            unfinished.write_bytes(_ResNet(_safetensors(download(RESNET, "model.safetensors"))).build(side))
        else:
            _quantize(resnet(side, "FP32"), unfinished, pictures(side, side, 16, seed=1))
        unfinished.replace(file)
    return file


def _safetensors(file: Path) -> dict[str, Tensor]:
    data = file.read_bytes()
    start = 8 + int.from_bytes(data[:8], "little")
    return {
        name: np.frombuffer(data, "<f4", int(np.prod(one["shape"])), start + one["data_offsets"][0]).reshape(
            one["shape"]
        )
        for name, one in json.loads(data[8:start]).items()
        if one.get("dtype") == "F32"
    }


class _ResNet:
    """The graph of ResNet-18 over timm's weights, with batch normalization folded into the convolutions."""

    def __init__(self, weights: dict[str, Tensor]) -> None:
        self._weights = weights
        self._nodes: list[Any] = []
        self._constants: list[Any] = []

    def _node(self, operator: str, *inputs: str | Tensor, **attributes: Any) -> str:
        names = [one if isinstance(one, str) else self._constant(one) for one in inputs]
        self._nodes.append(helper.make_node(operator, names, [name := f"t{len(self._nodes)}"], name, **attributes))
        return name

    def _constant(self, values: Tensor) -> str:
        self._constants.append(numpy_helper.from_array(values.astype(np.float32), name := f"w{len(self._constants)}"))
        return name

    def _convolve(self, x: str, convolution: str, norm: str, stride: int) -> str:
        kernel = self._weights[f"{convolution}.weight"]
        gain, bias, mean, variance = (
            self._weights[f"{norm}.{part}"] for part in ("weight", "bias", "running_mean", "running_var")
        )
        scale = gain / np.sqrt(variance + 1e-5)
        folded = (kernel * scale[:, None, None, None], bias - mean * scale)
        return self._node("Conv", x, *folded, strides=[stride] * 2, pads=[kernel.shape[-1] // 2] * 4)

    def build(self, side: int) -> bytes:
        node, convolve = self._node, self._convolve
        x = node("Cast", node("Transpose", "image", perm=[0, 3, 1, 2]), to=TensorProto.FLOAT)
        mean, deviation = (255 * np.reshape(values, (3, 1, 1)) for values in (_MEAN, _DEVIATION))
        self._weights["conv1.weight"] = self._weights["conv1.weight"] / deviation
        x = node("Sub", x, np.broadcast_to(mean, (3, side, side)))  # onnxruntime is slow to broadcast over channels
        x = node("Relu", convolve(x, "conv1", "bn1", 2))
        x = node("MaxPool", x, kernel_shape=[3, 3], strides=[2, 2], pads=[1] * 4)
        for block in (f"layer{layer}.{number}" for layer in (1, 2, 3, 4) for number in (0, 1)):
            stride = 2 if f"{block}.downsample.0.weight" in self._weights else 1
            y = node("Relu", convolve(x, f"{block}.conv1", f"{block}.bn1", stride))
            shortcut = convolve(x, f"{block}.downsample.0", f"{block}.downsample.1", 2) if stride == 2 else x
            x = node("Relu", node("Add", convolve(y, f"{block}.conv2", f"{block}.bn2", 1), shortcut))
        x = node("Flatten", node("GlobalAveragePool", x))
        node("Gemm", x, self._weights["fc.weight"], self._weights["fc.bias"], transB=1)
        self._nodes[-1].output[0] = "logits"
        image = helper.make_tensor_value_info("image", TensorProto.UINT8, ("batch", side, side, 3))
        logits = helper.make_tensor_value_info("logits", TensorProto.FLOAT, ("batch", 1000))
        graph = helper.make_graph(self._nodes, "resnet18", [image], [logits], self._constants)
        model = helper.make_model(graph, ir_version=8, opset_imports=[helper.make_opsetid("", 17)])
        return bytes(model.SerializeToString())


def _quantize(source: Path, target: Path, samples: list[Tensor]) -> None:
    """Quantize weights to 7 bits per channel, which cannot overflow on CPUs without VNNI, and activations to 8."""
    load_library()
    tools = import_extra("onnxruntime.quantization", "inference")

    class Samples:
        remaining = iter(samples)

        def get_next(self) -> dict[str, Tensor] | None:
            return next(({"image": sample} for sample in self.remaining), None)

    logging.disable(logging.WARNING)  # it advises shape inference, which this graph does not need
    tools.quantize_static(
        source,
        target,
        Samples(),
        op_types_to_quantize=["Conv", "Relu", "Add", "MaxPool", "GlobalAveragePool"],
        per_channel=True,
        reduce_range=True,
        activation_type=tools.QuantType.QUInt8,
    )
    logging.disable(logging.NOTSET)


@cache
def _photos() -> list[Any]:
    import_extra("skimage", "bench")
    data, images = import_extra("skimage.data", "bench"), import_extra("PIL.Image", "bench")
    return [images.fromarray(getattr(data, name)()) for name in PHOTOS]


def pictures(width: int, height: int, count: int, seed: int = 0) -> list[Tensor]:
    """Return random square crops of the photographs, scaled to ``[1, height, width, 3]``. The seed fixes the crops."""
    random, found = np.random.default_rng(seed), []
    for photo in (_photos()[number % len(PHOTOS)] for number in range(count)):
        size = int(min(photo.size) * random.uniform(0.8, 1))
        left, top = (int(random.integers(0, length - size + 1)) for length in photo.size)
        found.append(np.asarray(photo.resize((width, height), box=(left, top, left + size, top + size)))[None])
    return found


def sentences(length: int = 0) -> list[dict[str, Tensor]]:
    """Return MiniLM's inputs for the lines of the Zen of Python, or for runs of its text of ``length`` tokens."""
    with contextlib.redirect_stdout(io.StringIO()):
        import this  # noqa: PLC0415 - it prints

    words = download(MINILM, "vocab.txt").read_text(encoding="utf-8").split("\n")
    vocabulary = {word: number for number, word in enumerate(words)}
    lines = [list(_word_pieces(line, vocabulary)) for line in codecs.decode(this.s, "rot13").splitlines() if line]
    if length:
        text = [token for line in lines for token in line]
        lines = [text[start : start + length - 2] for start in range(0, len(text) - length, 10)]
    arrays = [np.array([[vocabulary["[CLS]"], *line, vocabulary["[SEP]"]]], np.int64) for line in lines]
    return [{"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": 0 * ids} for ids in arrays]


def _word_pieces(line: str, vocabulary: dict[str, int]) -> Iterator[int]:
    """Tokenize ASCII text as BERT does: each word into its longest known pieces."""
    for word in re.findall(r"[a-z0-9]+|\S", line.lower()):
        rest, mark = word, ""
        while rest:
            end = max(end for end in range(1, len(rest) + 1) if mark + rest[:end] in vocabulary)
            yield vocabulary[mark + rest[:end]]
            rest, mark = rest[end:], "##"
