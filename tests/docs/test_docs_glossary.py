"""The package map's terms point at modules that exist."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_every_module_in_the_glossary_exists():
    lines = (ROOT / "docs/contributing/package-map.md").read_text().partition("\n## etcd\n")[2].splitlines()
    last_cells = [line.split("|")[-2] for line in lines if line.startswith("|")]
    paths = [ROOT.joinpath("src/sextant", *name.split(".")) for name in re.findall(r"`(.+?)`", " ".join(last_cells))]
    assert paths
    assert [path for path in paths if not path.is_dir() and not path.with_suffix(".py").exists()] == []
