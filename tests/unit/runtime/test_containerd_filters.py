"""containerd's filter syntax."""

import contextlib
import random

import pytest

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._systems.containers.runtime.containerd.filters import matcher
from sextant._systems.containers.runtime.errors import InvalidArgumentError

IMAGE = {"name": "a.io/b:1", "labels": {"x.io/tier": "web", "a.b": "c"}, "target": {"mediaType": "m"}}


@pytest.mark.parametrize(
    ("filters", "passes"),
    [
        ([], True),
        ([""], True),
        (["name==a.io/b:1"], True),
        (["name == a.io/b"], False),
        (['labels."x.io/tier"==web, labels.a.b'], True),
        (["name,labels.other"], False),
        (["labels.other", "target.mediatype==m"], True),
        (["labels.other!=x"], True),
        ([r"name~=/io\/b/"], True),
        (["name~=|^b|"], False),
        (["name.deeper"], False),
    ],
)
def test_selectors_must_all_match_and_one_filter_is_enough(filters, passes):
    assert matcher(filters)(IMAGE) is passes


@pytest.mark.parametrize("text", ["name=x", "name==", "name==a b", "name==/a/", "a.", "a,", '"a', "a~=(", r'a=="\q"'])
def test_a_malformed_filter_is_refused(text):
    with pytest.raises(InvalidArgumentError, match="parse error"):
        matcher([text])


def test_any_text_can_be_quoted_and_none_crashes_the_parser():
    generator = random.Random(1)
    for _ in range(1000):
        key, value = ("".join(generator.choices('ab.,"/|\\=!~ \né(', k=generator.randint(1, 8))) for _ in range(2))
        passes = matcher([f"labels.{quote(key)}=={quote(value)}"])
        assert passes({"labels": {key: value}})
        assert not passes({"labels": {key: value + "x"}})
        for text in (key, f"name~={value}"):
            with contextlib.suppress(InvalidArgumentError):
                matcher([text])(IMAGE)
