"""Series that a storage was told of before their first samples."""

import numpy as np
import pytest

from sextant._shared.promlib.model.batch import Batch, PreregisteringSink
from sextant._shared.promlib.model.labels import Labels, Matcher, MatchOp, labels_of
from sextant._systems.prometheus.tsdb.core.options import Options
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._systems.prometheus.tsdb.storage import Storage

NOW = 1_700_000_000_000


def layout(*names: str) -> tuple[Labels, ...]:
    return tuple(labels_of({"__name__": name}) for name in names)


def stored(storage: Storage) -> dict[str, list[float]]:
    groups = storage.select([Matcher("__name__", MatchOp.REGEX, ".+")], 0, 2 * NOW)
    return {
        dict(labels)["__name__"]: row.tolist()
        for group in groups
        for labels, row in zip(group.labels, group.values, strict=True)
    }


@pytest.mark.parametrize("told", [0, 2, 3])
def test_series_may_be_announced_in_parts(tmp_path, told: int) -> None:
    storage = Storage(tmp_path, Options(has_lock_file=False))
    target = storage.target(())
    assert isinstance(target, PreregisteringSink)
    first = layout("a", "b", "c")
    target.expect(first[:told])
    assert target.write(Batch(NOW, first, np.arange(3.0))) == 3
    second = (first[0], *layout("d", "e"))
    target.expect(second[1 : 1 + told])
    assert target.write(Batch(NOW + 1000, second, np.arange(3.0), vanished=first[1:])) == 2
    assert {name: row[-1] for name, row in stored(storage).items() if name in "ade"} == {"a": 0.0, "d": 1.0, "e": 2.0}


def test_what_was_announced_to_a_head_that_is_gone_is_told_to_the_next_one(tmp_path) -> None:
    storage = Storage(tmp_path, Options(has_lock_file=False))
    target = storage.target(())
    series = layout("a", "b")
    target.expect(series)
    storage._writer.head = Head()
    target.write(Batch(NOW, series, np.array([4.0, 5.0])))
    assert stored(storage) == {"a": [4.0], "b": [5.0]}
