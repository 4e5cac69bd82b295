"""The files on which a part that is not rendered may depend."""

import pytest

from sextant._tools.plan.gitops.footprint import Footprints
from tests.support.gitops_plans import kustomization
from tests.support.gitops_sources import config_map, write_tree


@pytest.mark.parametrize(
    ("setting", "has_owners"),
    [
        ("sourceRef:\n  generatorRef: {name: a}", False),
        ("resourceRef: {name: a}", False),
        ("sourceRef:\n  kind: GitRepository", True),
    ],
)
def test_words_are_paths_only_in_a_part_that_declares_owners(tmp_path, setting, has_owners):
    write_tree(tmp_path, {"web/values.yaml": f"# Mounts the scripts\npath: /\n{setting}", "scripts/a.sh": "true"})
    footprint = Footprints(tmp_path).of(kustomization("web"), [], reads_commit=True)
    assert ("scripts/a.sh" in footprint.files) == has_owners


def test_a_plain_owner_reads_its_own_paths_and_not_every_word(tmp_path):
    part = {
        "outer/inner.yaml": kustomization("inner", targetNamespace="docs"),
        "outer/settings.yaml": config_map("docs", folder="docs"),
        "outer/README.md": "See docs",
        "outer/kustomization.yaml": {"namespace": "docs", "patches": [{"patch": "- {op: add, value: patched}"}]},
        "inner/deeper.yaml": kustomization("deeper"),
    }
    read = {"deeper/a.yaml": "", "patched/a.yaml": ""}
    write_tree(tmp_path, part | read | {"docs/a.txt": ""})
    assert set(Footprints(tmp_path).of(kustomization("outer"), [], reads_commit=True).files) == {*part, *read}
