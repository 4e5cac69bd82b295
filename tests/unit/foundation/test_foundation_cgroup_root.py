"""The root group is never killed."""

import pytest

from sextant._shared.foundation.linux.cgroups import CgroupTree


@pytest.mark.parametrize("path", ["", "/", "//", ".", "/kubepods/..", "../.."])
def test_a_path_that_leads_to_the_root_is_refused(tmp_path, path):
    with pytest.raises(ValueError, match="root group"):
        CgroupTree(tmp_path).kill(path)
