"""The approval that gives a service with a writable bind mount its capabilities back."""

import pytest

from sextant._shared.kube.kinds.docker_annotations import UNRESTRICTED_FOLDERS
from sextant._tools.project.errors import DevError
from sextant._tools.project.trust.approval import Trust
from tests.unit.compose.test_compose_configs import Project

WRITES = "volumes: ['./etc:/etc/a']"
ASKS = f"cap_add: [NET_ADMIN], {WRITES}"


def is_unrestricted(project, text, trust):
    body = project.create(text, trust=trust)
    return body["Sextant"].get("PodAnnotations") == {UNRESTRICTED_FOLDERS: "true"}


def terminal(*answers):
    """Return a user who gives these answers. One more question is an error."""
    left = list(answers)

    async def confirm(_question):
        return left.pop(0)

    return Trust(confirm=confirm)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (ASKS, False),
        (f"privileged: true, {WRITES}", False),
        (f"privileged: true, cap_add: [mknod], {WRITES}", True),
        (f"cap_add: [SETFCAP], {WRITES}", True),
        (f"cap_add: [CHOWN], {WRITES}", False),
        (WRITES, False),
        ("cap_add: [NET_ADMIN], volumes: ['./etc:/etc/a:ro']", False),
    ],
)
def test_yes_approves_only_a_service_that_names_a_withheld_capability(tmp_path, text, expected):
    assert is_unrestricted(Project(tmp_path), text, Trust(approves_all=True)) == expected


def test_with_yes_the_service_starts_restricted_and_the_rule_is_named(tmp_path):
    project = Project(tmp_path)
    assert not is_unrestricted(project, ASKS, Trust(approves_all=True))
    assert "service a: a writable bind mount takes away SETFCAP, MKNOD" in project.said[-1]
    assert "list SETFCAP in its cap_add, and run" in project.said[-1]


@pytest.mark.parametrize("answer", [True, False])
def test_the_question_follows_another_and_is_not_repeated(tmp_path, answer):
    project = Project(tmp_path)
    assert is_unrestricted(project, ASKS, terminal(True, answer)) == answer
    assert is_unrestricted(project, ASKS, terminal()) == answer
    assert not is_unrestricted(project, f"{ASKS}, user: other", terminal(True, False)), "the service has changed"


def test_a_service_that_names_a_withheld_capability_does_not_start_without_it(tmp_path):
    project, text = Project(tmp_path), f"cap_add: [SETFCAP], {WRITES}"
    with pytest.raises(DevError, match="add --yes"):
        is_unrestricted(project, text, Trust())
    assert is_unrestricted(project, text, terminal(True))
