"""Lists are aligned by content: the differences of an edited list are as many as its edits."""

import random

from sextant._shared.kube.kinds.workloads.alignment import aligned


def test_removed_added_and_edited_items_are_all_that_differs():
    for seed in range(300):
        rng = random.Random(seed)
        old = [{"match": number, "service": number, "weight": 1} for number in range(rng.randint(2, 9))]
        new = [item | {"weight": rng.choice([1, 1, 2])} for item in old]
        if rng.random() < 0.5:
            new.pop(rng.randrange(len(new)))
        else:
            new.insert(rng.randrange(len(new) + 1), {"match": "new", "weight": 1})
        before, after = aligned(old, new)
        assert list(before.values()) == [item for item in old if item not in new], seed
        assert list(after.values()) == [item for item in new if item not in old], seed
        assert all(before[label]["match"] == after[label]["match"] for label in before.keys() & after.keys()), seed
