"""The example that goes from a commit to frames, on a cluster of its own."""

import os
import sys
from pathlib import Path

import pytest

from tests.support.clusters import CHECKOUT, Cluster, needs_node, network_namespace
from tests.support.effort import long_test

pytestmark = [
    *needs_node,
    pytest.mark.timeout(1800),
    long_test,
]


def test_the_whole_way(tmp_path):
    root, env = tmp_path / "chain", {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    with network_namespace() as prefix:
        cluster = Cluster(root, prefix)
        try:
            done = cluster.run([str(CHECKOUT / "examples/supply-chain/run"), str(root)], timeout=1700, env=env)
            assert done.code == 0, done.out + done.err
            verify = (
                f"sextant image verify --key {root}/builder.pub --type slsaprovenance1 -o json "
                f"localhost:5000/inspector/model"
            )
            (statement,) = cluster.run(verify.split(), env=env, timeout=100).json
            (commit,) = cluster.run(["git", "-C", str(root / "inspector"), "rev-parse", "HEAD"]).lines
        finally:
            cluster.stop()
    assert "100 frames, 10 scratched" in done.lines
    assert "failed policy built-by-the-pipeline" in done.err
    assert {"sha1": commit} in [
        one["digest"] for one in statement["predicate"]["buildDefinition"]["resolvedDependencies"]
    ]
