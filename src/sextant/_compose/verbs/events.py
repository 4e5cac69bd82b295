"""``events`` and ``wait``."""

from datetime import UTC, datetime
from types import SimpleNamespace

from sextant._compose import labels
from sextant._compose.engine.project import Container, Project
from sextant._compose.engine.threads import in_parallel
from sextant._compose.errors import RefusalError
from sextant._compose.flags import period_query
from sextant._compose.formatting import (
    to_json,
)
from sextant._compose.output import show
from sextant.foundation.jsonio import JSONObject


def events(project: Project, flags: SimpleNamespace) -> None:
    with project.events(**period_query(flags)) as stream:
        for event in stream.documents():
            given = event["Actor"]["Attributes"]
            is_chosen = not flags.services or given.get(labels.SERVICE) in flags.services
            if is_chosen and project.has_event(given) and given.get(labels.ONE_OFF) != "True":
                show(_event_text(event, is_json=flags.json))


def _event_text(event: JSONObject, *, is_json: bool) -> str:
    action, key, given = event["Action"], event["Actor"]["ID"], event["Actor"]["Attributes"]
    moment = datetime.fromtimestamp(event["timeNano"] / 1e9, UTC).astimezone()
    attributes = {
        name: given[name] for name in sorted(given) if not name.startswith(("com.docker.compose.", "sextant.dev/"))
    }
    attributes["name"] = given.get(labels.CONTAINER_NAME, given["name"])
    attributes["image"] = given.get(labels.IMAGE_NAME, given["image"])
    if is_json:
        described = {"action": action, "attributes": attributes, "id": key, "service": given.get(labels.SERVICE, "")}
        return to_json(described | {"time": moment.isoformat().replace("+00:00", "Z"), "type": "container"})
    details = ", ".join(f"{name}={value}" for name, value in attributes.items())
    return f"{moment:%Y-%m-%d %H:%M:%S.%f} container {action} {key} ({details})\n"


def wait(project: Project, flags: SimpleNamespace) -> int:
    """Return the exit code of the container that ends last."""
    codes: list[int] = []

    def wait_for(container: Container) -> None:
        code = project.engine.post(f"{container.path}/wait")["StatusCode"]
        codes.append(code)
        show(f'container "{container.id}" exited with status code {code}')

    if not (containers := project.containers(flags.services, one_offs=True)):
        raise RefusalError(f'no containers for project "{project.name}"')
    in_parallel(wait_for, containers)
    if flags.down_project:
        from sextant._compose.verbs.down import down

        down(project, SimpleNamespace(services=(), remove_orphans=True, volumes=False, rmi=None, timeout=None))
    return codes[-1]
