"""What only earlier releases' callers of the inference server need."""

from pathlib import Path

from sextant.addons.inference.repository import _candidates, _config, _file_in

PLACEMENT = ("nodeSelector", "affinity", "tolerations")
"""The predictor's fields that would place its pods."""


def model_files(place: Path) -> dict[str, Path]:
    """Return a model's ONNX files by version, oldest first. ``place`` is its file or folder in the repository."""
    config = _config(place, Path)
    folders, count = _candidates(place, config)
    return {name: _file_in(folder, config.default_model_filename) for name, folder in [*folders.items()][-count:]}
