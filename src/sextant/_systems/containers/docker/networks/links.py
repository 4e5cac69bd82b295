"""Legacy links: on the default network, ``--link`` gives a parent the address, ports and variables of its child."""

from collections.abc import Iterator

from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError, NotFoundError
from sextant._systems.containers.docker.networks.names import parse_link
from sextant._systems.containers.docker.networks.ports import exposed
from sextant._systems.containers.docker.store.service import ContainerStore


def resolve(parent: Container, store: ContainerStore) -> dict[str, str]:
    """Return the IDs of the containers in ``HostConfig.Links``, by alias."""
    found = {}
    for name, alias in map(parse_link, parent.host_config.get("Links") or ()):
        try:
            child = namespace_owner(store.get(name), store)
        except NotFoundError as error:
            raise InvalidParameterError(f"could not get container for {name}: {error}") from None
        if "host" in child.networks:
            raise InvalidParameterError(
                "conflicting options: host type networking can't be used with links. "
                "This would result in undefined behavior"
            )
        found[alias] = child.id
    return found


def joined_container(container: Container) -> str:
    """Return the name or ID in the network mode ``container:NAME``, or "" for another mode."""
    mode: str = container.host_config["NetworkMode"]
    return mode.removeprefix("container:") if mode.startswith("container:") else ""


def namespace_owner(container: Container, store: ContainerStore) -> Container:
    """Return the container whose network namespace this one uses: itself, unless its mode is ``container:NAME``."""
    seen = set()
    while name := joined_container(container):
        seen.add(container.id)
        container = store.get(name)
        if container.id in seen:
            raise DockerError("cannot join own network")
    return container


def children(parent: Container, store: ContainerStore) -> dict[str, Container]:
    """Return the linked containers that still exist, by alias."""
    return {alias: child for alias, key in parent.links.items() for child in store.all() if child.id == key}


def require_running(parent: Container, store: ContainerStore) -> None:
    for alias, child in children(parent, store).items():
        if not child.state.is_running:
            raise DockerError(f"Cannot link to a non running container: /{child.name} AS /{parent.name}/{alias}")
        if "bridge" not in child.networks:
            raise DockerError(f"Cannot link to /{child.name}, as it does not belong to the default network")


def host_lines(parent: Container, store: ContainerStore) -> Iterator[str]:
    for alias, child in children(parent, store).items():
        if endpoint := child.networks.get("bridge"):
            names = dict.fromkeys((alias, child.config["Hostname"], child.name))
            yield f"{endpoint.address}\t{' '.join(names)}"


def environment(parent: Container, store: ContainerStore) -> Iterator[str]:
    for alias, child in children(parent, store).items():
        if endpoint := child.networks.get("bridge"):
            prefix = alias.upper().replace("-", "_")
            yield from (f"{prefix}_{entry}" for entry in _port_variables(child, endpoint.address))
            yield f"{prefix}_NAME=/{parent.name}/{alias}"
            for entry in child.config.get("Env") or ():
                if "=" in entry and not entry.startswith(("HOME=", "PATH=")):
                    yield f"{prefix}_ENV_{entry}"


def _port_variables(child: Container, address: str) -> Iterator[str]:
    ports = exposed(child)
    for port, protocol in ports[:1]:
        yield f"PORT={protocol}://{address}:{port}"
    for port, protocol in ports:
        name = f"PORT_{port}_{protocol.upper()}"
        yield f"{name}={protocol}://{address}:{port}"
        yield f"{name}_ADDR={address}"
        yield f"{name}_PORT={port}"
        yield f"{name}_PROTO={protocol}"
