"""Compose files are read as ``docker compose config`` reads them. That command needs no container engine.

``SEXTANT_COMPOSE_FILES`` may name a folder, such as a clone of docker/awesome-compose, whose Compose files are compared
too. ``SEXTANT_COMPOSE_SEEDS`` sets the number of generated projects.
"""

import json
import os
from pathlib import Path

import pytest

from sextant._tools.project.errors import DevError
from tests.support import compose_projects as projects
from tests.support.compose_generator import generate_project
from tests.support.peers import needs_peer

pytestmark = needs_peer("docker-compose")
OUTSIDE = os.environ.get("SEXTANT_COMPOSE_FILES")


def assert_same_reading(directory, files=()):
    expected = projects.peer_document(directory, files)
    if isinstance(expected, dict):
        assert projects.our_model(directory, files).document == expected
    else:
        with pytest.raises(DevError):
            projects.our_model(directory, files)


@pytest.mark.parametrize("title", projects.VALID)
def test_compose_prints_the_recorded_documents(tmp_path, title):
    directory = projects.write_project(tmp_path, projects.VALID[title])
    document = projects.portable(projects.peer_document(directory), directory)
    assert document == json.loads(projects.RECORDED.read_text())[title]


@pytest.mark.long
@pytest.mark.parametrize("text", [text for text, _ in projects.INVALID])
def test_compose_refuses_the_invalid_projects(tmp_path, text):
    assert isinstance(projects.peer_document(projects.write_project(tmp_path, projects.invalid_project(text))), str)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(int(os.environ.get("SEXTANT_COMPOSE_SEEDS", "100"))))
def test_generated_projects(tmp_path, seed):
    assert_same_reading(projects.write_project(tmp_path, generate_project(seed)))


if OUTSIDE:

    @pytest.mark.parametrize("file", sorted(Path(OUTSIDE).resolve().rglob("*compose*.y*ml")), ids=str)
    def test_outside_files(file):
        assert_same_reading(file.parent, [file])
