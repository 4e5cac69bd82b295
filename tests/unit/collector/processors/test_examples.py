"""The example configuration of every component is understood."""

from pathlib import Path
from typing import Any

import pytest

import sextant._systems.collector
from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.registry import Registry
from sextant._systems.collector.component import ComponentID
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.confmap.documents import as_map, read_document

_FOLDERS = ("processors", "connectors", "receivers", "exporters")
EXAMPLES = [
    path
    for folder in _FOLDERS
    for path in sorted(Path(sextant._systems.collector.__file__).parent.glob(f"{folder}/*/testdata/config*.yaml"))
    if folder != "exporters" or path.parent.parent.name.startswith("prometheus")
]


@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: path.parent.parent.name)
def test_examples(path: Path) -> None:
    registry = Registry(BUILTIN_FACTORIES)
    found = 0
    for folder, components in as_map(read_document(path.read_text())).items():
        if folder not in _FOLDERS:
            continue
        for id_, config in components.items():
            factory: Any = registry.get(f"telemetry.{folder[:-1]}", ComponentID.parse(id_).type)
            assert isinstance(decode(config, factory.config), factory.config)
            found += 1
    assert found
