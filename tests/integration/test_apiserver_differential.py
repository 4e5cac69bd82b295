"""Sextant and kube-apiserver answer a seeded sample of mutated objects alike."""

from pathlib import Path

import pytest

from tests.support.peers import needs_peer, peer
from tests.support.validation_differential import run, sample, valid_objects

KNOWN = Path(__file__).with_name("differential_known.txt").read_text().splitlines()
# The titles of objects that need Kubernetes 1.37; the peer may be older.
RECENT = ("recent-", "template-container")


@needs_peer("kube-apiserver")
@pytest.mark.timeout(300)
@pytest.mark.long
async def test_mutated_objects_get_the_same_verdict(tmp_path):
    objects = {title: obj for title, obj in valid_objects().items() if not title.startswith(RECENT)}
    totals, differences = await run(peer("kube-apiserver"), tmp_path, objects, sample(objects, range(1)))
    unexpected = [
        f"{case}: {description}"
        for respect, case, description in differences
        if respect == "verdict" and str(case).partition(" = ")[0] not in KNOWN
    ]
    assert totals["verdict"] > 600
    assert unexpected == []
