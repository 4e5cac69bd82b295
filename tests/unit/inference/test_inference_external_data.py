"""A model's external data comes from its own directory, never from the server's files."""

import io
import zipfile

import numpy as np
import pytest

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.kserve.archives import unpack
from sextant._cluster.addons.inference.model import Model
from tests.support.onnxmodels import model, put

onnx = pytest.importorskip("onnx")
MARKER = b"MARKER!!"


def adding(location, *, as_constant=False):
    """A model that adds eight bytes of the file ``location`` to its input."""
    constant = "k = Constant<value = uint8[8] {0,0,0,0,0,0,0,0}>()" if as_constant else ""
    initializer = "" if as_constant else "<uint8[8] k = {0,0,0,0,0,0,0,0}>"
    parsed = onnx.load_from_string(model(f"(uint8[8] x) => (uint8[8] y) {initializer} {{ {constant} y = Add(x, k) }}"))
    tensor = parsed.graph.node[0].attribute[0].t if as_constant else parsed.graph.initializer[0]
    tensor.ClearField("int32_data")
    tensor.data_location = onnx.TensorProto.EXTERNAL
    tensor.external_data.add(key="location", value=location)
    return parsed.SerializeToString()


@pytest.mark.parametrize("as_constant", [False, True])
@pytest.mark.parametrize("location", ["private/marker.txt", "{}/private/marker.txt", "../../..{}/private/marker.txt"])
def test_a_downloaded_model_reads_no_file_of_the_server(tmp_path, monkeypatch, location, as_constant):
    put(tmp_path / "private/marker.txt", MARKER)
    monkeypatch.chdir(tmp_path)
    with pytest.raises(InferenceError, match="cannot load the model"):
        Model(adding(location.format(tmp_path), as_constant=as_constant))


def test_a_file_that_cannot_be_opened_is_reported_in_words(tmp_path):
    with pytest.raises(InferenceError, match=r"m\.onnx: Not a directory"):
        Model(put(tmp_path / "file", MARKER) / "m.onnx")


def test_a_link_beside_a_model_leads_nowhere(tmp_path):
    file = put(tmp_path / "model/model.onnx", adding("weights"))
    (tmp_path / "model/weights").symlink_to(put(tmp_path / "marker.txt", MARKER))
    with pytest.raises(InferenceError, match="cannot load the model"):
        Model(file)


@pytest.mark.parametrize("as_constant", [False, True])
def test_an_archive_brings_its_own_external_data(tmp_path, as_constant):
    with zipfile.ZipFile(archive := io.BytesIO(), "w") as zipped:
        zipped.writestr("model.onnx", adding("weights", as_constant=as_constant))
        zipped.writestr("weights", MARKER)
    unpack(archive.getvalue(), tmp_path, 1000)
    assert Model(tmp_path / "model.onnx").run({"x": np.zeros(8, np.uint8)})["y"].tobytes() == MARKER
