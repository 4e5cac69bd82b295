"""The files on which a part that is not rendered may depend."""

import pytest

from sextant.plan._gitops.footprint import Footprints
from tests.support.gitops_plans import kustomization
from tests.support.gitops_sources import write_tree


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
