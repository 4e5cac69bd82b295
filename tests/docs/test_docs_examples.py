"""The tour is complete: each example is in the index, and is run by a test."""

import re

from tests.support.demos import ROOT, demos

EXAMPLES = sorted(page.parent for page in ROOT.glob("examples/*/README.md"))
# The others are run by test_docs_demos.py, which compares their output with their pages.
RUN_BY = {
    "browser-monitor": "integration/test_wasm_examples.py",
    "camera-stage": "integration/test_camera_example.py",
    "mesh-shop": "e2e/test_e2e_mesh_shop.py",
    "runtime-plugins": "integration/test_runtime_plugins.py",
    "supply-chain": "e2e/test_e2e_supply_chain.py",
}


def test_the_index_lists_every_example():
    listed = re.findall(r"\]\(([\w-]+)/README.md\)", (ROOT / "examples/README.md").read_text())
    assert sorted(listed) == [folder.name for folder in EXAMPLES]


def test_every_example_is_run_by_a_test():
    demonstrated = {ROOT / demo.page for demo in demos()}
    assert {folder.name for folder in EXAMPLES if folder / "README.md" not in demonstrated} == RUN_BY.keys()
    assert [name for name, test in RUN_BY.items() if name not in (ROOT / "tests" / test).read_text()] == []
