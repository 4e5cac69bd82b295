"""The bound on the text that YAML aliases repeat."""

import pytest

from sextant._shared.foundation.formats import yamlio


@pytest.mark.parametrize("shape", ["TEXT", "[TEXT]", "{? TEXT : 1}"])
def test_a_long_text_may_be_repeated_a_few_times_only(shape: str) -> None:
    first = "- &a " + shape.replace("TEXT", "x" * 1_000_000) + "\n"
    assert len(yamlio.load(first + "- *a\n" * 20)) == 21
    with pytest.raises(yamlio.YAMLError, match="line 28: document contains excessive aliasing"):
        yamlio.load(first + "- *a\n" * 3000)
