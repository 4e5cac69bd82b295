"""Each built-in component is registered under its own type, and has a page and an example."""

from importlib import import_module
from pathlib import Path

import pytest

import sextant._systems.collector
from sextant._cluster.distribution import BUILTIN_FACTORIES

pytestmark = pytest.mark.slow

FOLDERS = sorted(file.parent for file in Path(sextant._systems.collector.__file__).parent.glob("*/*/factory.py"))


@pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: f"{folder.parent.name}/{folder.name}")
def test_a_component_is_complete(folder):
    module = f"sextant._systems.collector.{folder.parent.name}.{folder.name}.factory"
    factory = import_module(module).FACTORY
    key, target = (factory.kind, factory.type), f"{module}:FACTORY"
    assert BUILTIN_FACTORIES.get(key) == target, f"src/sextant/_cluster/distribution.py needs the row {key}: {target!r}"
    for name in ("__init__.py", "README.md", "testdata/config.yaml"):
        assert (folder / name).is_file(), f"the component's folder needs {name}"
