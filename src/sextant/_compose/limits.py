"""The commands and flags that Kubernetes workloads cannot have, with the reasons. The manual takes its list here."""

import enum

from sextant._compose.errors import RefusalError


class Limit(enum.Enum):
    """A command or flag that needs containers of the engine."""

    PAUSE = "the command pause", "Kubernetes cannot freeze a container"
    UNPAUSE = "the command unpause", "Kubernetes cannot freeze a container, so none is paused"
    TOP = "the command top", "Kubernetes does not list a container's processes; 'exec SERVICE ps' does"
    EXPORT = "the command export", "Kubernetes reads files only through a program in the container, as 'cp' does"
    COMMIT = "the command commit", "Kubernetes cannot make an image of a container"
    PRIVILEGED = "the flag --privileged", "in Kubernetes, a process of 'exec' has its container's capabilities"
    PAST_EVENTS = "the flags --since and --until of events", "Kubernetes keeps no complete history of a pod's states"
    ALL_RESOURCES = "the flag --all-resources", "a volume's folder and a network exist only for a pod that uses them"
    SCALE_UNSTARTED = "--scale without a start", "a Deployment starts new replicas even while it is held"
    NO_UP = "the flag --no-up", "file sync needs a supervisor, which the first build puts into the image"
    DEV_DOCKER = "the flag --docker", "that flag of 'dev' asks for containers"

    def __init__(self, subject: str, reason: str) -> None:
        self.subject = subject
        self.reason = reason

    def refusal(self) -> RefusalError:
        return RefusalError(
            f"this project does not run on the Docker engine, so it does not support {self.subject}\n"
            "'up' starts a Compose file there. 'down', then 'up', moves a project of Kubernetes workloads with its data"
            f"\nthe reason: {self.reason}"
        )
