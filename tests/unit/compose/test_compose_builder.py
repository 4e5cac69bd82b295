"""The names that a project may give to the images that it builds."""

import pytest

from sextant._systems.containers.docker.buildkit.programs import IMAGE
from sextant._tools.compose.builder import _refuse_names_of_buildkit
from sextant._tools.project.errors import DevError


@pytest.mark.parametrize("name", [IMAGE, f"index.docker.io/{IMAGE}", "moby/buildkit:v9.0.0"])
def test_an_image_cannot_pass_for_the_clusters_builder(name):
    with pytest.raises(DevError, match="the cluster takes its builder from that"):
        _refuse_names_of_buildkit(["moby/buildkit:local", f"example.test/{IMAGE}", name])


def test_other_tags_and_registries_are_free():
    assert _refuse_names_of_buildkit(["moby/buildkit", "moby/buildkit:local", f"example.test/{IMAGE}"]) is None
