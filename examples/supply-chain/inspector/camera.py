"""Stands in for a camera: it sends frames, every tenth with a scratch, and tells what the model made of them."""

import json
import sys
import time
from urllib.request import Request, urlopen

import numpy as np


def frame(number: int) -> np.ndarray:
    surface = np.random.default_rng(number).normal(0.4, 0.01, (1, 1, 32, 32)).astype("float32")
    if number % 10 == 0:
        surface[..., 16, 4:28] = 1
    return surface


def is_scratched(url: str, image: np.ndarray) -> bool:
    tensor = {"name": "frame", "datatype": "FP32", "shape": image.shape, "data": image.ravel().tolist()}
    question = Request(url, json.dumps({"inputs": [tensor]}).encode(), {"content-type": "application/json"})
    with urlopen(question) as answer:
        return json.load(answer)["outputs"][0]["data"][0]


if __name__ == "__main__":
    while True:
        print(f"100 frames, {sum(is_scratched(sys.argv[1], frame(n)) for n in range(100))} scratched", flush=True)
        time.sleep(5)
