"""Classify a drawn camera's frames with MobileNetV3 from Hugging Face, and print the rate."""

import argparse
import json
import subprocess
import sys
import tempfile
from collections import Counter
from itertools import islice
from pathlib import Path

import frames
import mobilenet
import numpy as np
from huggingface_hub import hf_hub_download

SIDE = mobilenet.SIDE
MODEL = Path(__file__).resolve().parent / "models/mobilenet.onnx"


def make_model() -> None:
    print("downloading MobileNetV3-Small (10 MB)", file=sys.stderr)
    weights = Path(hf_hub_download(mobilenet.REPOSITORY, "model.safetensors"))
    MODEL.parent.mkdir(exist_ok=True)
    MODEL.with_suffix(".part").write_bytes(mobilenet.build(weights))
    MODEL.with_suffix(".part").replace(MODEL)


def classify(scratch: Path, rate: int, count: int, stage: Path | None) -> list[dict]:
    """Run the inference server until it has served ``count`` frames, and return their results."""
    camera = [sys.executable, frames.__file__, str(SIDE), str(rate)]
    source = {"model": "mobilenet", "command": camera, "shape": [1, SIDE, SIDE, 3], "results": "/dev/stdout"}
    source |= {"queue": 32, "deadline_ms": 1000}
    if stage:
        source["wasm"] = {"module": str(stage.resolve()), "args": ["mobilenet", *[str(SIDE)] * 3], "instances": 2}
    config = {"model_repository": str(MODEL.parent), "http_port": 0, "grpc_port": 0}
    (scratch / "config.yaml").write_text(json.dumps(config | {"sources": [source]}))
    command = [sys.executable, "-m", "sextant", "run", "inference", "--config=config.yaml", "--log-level=warning"]
    with subprocess.Popen(command, cwd=scratch, stdout=subprocess.PIPE) as server:
        try:
            lines = list(islice(server.stdout, count))
        finally:
            server.terminate()
            server.stdout.read()
    if len(lines) < count:
        sys.exit("the inference server has exited")
    return [json.loads(line) for line in lines]


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--rate", type=int, default=300, help="the camera's frames per second; default: %(default)s")
parser.add_argument("--frames", type=int, default=1500, help="how many to classify; default: %(default)s")
parser.add_argument("--stage", type=Path, help="a WebAssembly module that calls the model")
options = parser.parse_args()
if options.rate < 1 or options.frames < 100:
    parser.error("a measurement needs a positive rate and at least 100 frames")
names = json.loads(Path(hf_hub_download("microsoft/resnet-50", "config.json")).read_text())["id2label"]  # ImageNet's
with tempfile.TemporaryDirectory() as folder:
    if not MODEL.exists():
        make_model()
    results = classify(Path(folder), options.rate, options.frames, options.stage)

classes = [one["result"]["class"] if options.stage else np.argmax(one["outputs"]["logits"]) for one in results]
seen = Counter(names[str(number)] for number in classes)
for name, count in sorted(seen.items()):
    print(f"{count} frames: {name}")
first, last = results[0], results[-1]
dropped = last["frame"] - first["frame"] + 1 - len(results)
print(f"{(len(results) - 1) / (last['time'] - first['time']):.0f} frames/s of {options.rate}; {dropped} dropped")
