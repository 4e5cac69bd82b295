"""Pretrained models from Hugging Face, and real inputs for them. This needs the ``bench`` extra.

MobileNetV3 is published as weights only, so the camera example builds its graph. Models are kept in ``build/models``.
"""

import codecs
import contextlib
import io
import re
import runpy
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np

from bench import CHECKOUT
from sextant._cluster.addons.inference.tensors import Tensor
from sextant._shared.foundation.extras import import_extra

SIDE = 224
MINILM = "Xenova/all-MiniLM-L6-v2"
BUILT = CHECKOUT / "build" / "models"
PHOTOS = ("chelsea", "coffee", "rocket", "astronaut")
"""The colour photographs that come with scikit-image."""
_BUILDER = CHECKOUT / "examples/camera-stage/mobilenet.py"


def download(repository: str, file: str) -> Path:
    return Path(import_extra("huggingface_hub", "bench").hf_hub_download(repository, file))


@cache
def mobilenet() -> Path:
    """Return MobileNetV3-Small for RGB bytes of the shape ``[N, SIDE, SIDE, 3]``."""
    builder = runpy.run_path(str(_BUILDER))
    weights = download(builder["REPOSITORY"], "model.safetensors")
    BUILT.mkdir(parents=True, exist_ok=True)
    file = BUILT / "mobilenet.onnx"
    file.write_bytes(builder["build"](weights))
    return file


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
