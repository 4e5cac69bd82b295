"""Printing errors in kubectl's format: ``Error from server (NotFound): pods "x" not found``."""

from pathlib import Path

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.messages import TransportError, UpgradeRefusedError
from sextant._tools.cli.output import show


def explain(error: BaseException, doing: str = "") -> str | None:
    """Return the user-facing message for an error, or None if it is unexpected. ``doing`` describes the operation."""
    if isinstance(error, StatusError):
        return _refusal(error, f"{doing}: " if doing else "")
    if isinstance(error, UpgradeRefusedError):
        from sextant._shared.kube.client.response_status import error_from_response

        response = error.response
        return _refusal(error_from_response(response.status, response.headers, response.body), "")
    if isinstance(error, TransportError):
        return "\n".join([_unreachable(error), *getattr(error, "__notes__", ())])
    if isinstance(error, TimeoutError):
        return "Unable to connect to the server: the request took longer than --request-timeout allows"
    if isinstance(error, PermissionError) and isinstance(error.filename, str | Path):
        from sextant._cluster.taken_files import with_reclaim_advice

        return with_reclaim_advice(f"error: {one_sentence(error)}", error.filename)
    if isinstance(error, SextantError | OSError | ExceptionGroup):
        return f"error: {one_sentence(error)}"
    return None


def report(error: BaseException, doing: str = "") -> None:
    """Print a non-fatal error to stderr in kubectl's format; ``doing`` describes the failed operation.

    An unexpected error, which is a bug, is re-raised.
    """
    text = explain(error, doing)
    if text is None:
        raise error
    show(text, err=True)


def _refusal(error: StatusError, doing: str) -> str:
    reason, message = error.reason, str(error)
    if reason == "Unauthorized":
        return f"error: You must be logged in to the server ({message or 'Unauthorized'})"
    if reason == "Invalid" and error.details.get("kind"):
        return _invalid(error)
    return f"Error from server ({reason}): {doing}{message}" if reason else f"Error from server: {doing}{message}"


def _invalid(error: StatusError) -> str:
    details = error.details
    text = f'The {details["kind"]} "{details.get("name", "")}" is invalid'
    causes = [
        f"{cause['field']}: {cause['message']}" if cause.get("field") else str(cause.get("message", ""))
        for cause in details.get("causes") or ()
    ]
    if len(causes) == 1:
        return f"{text}: {causes[0]}"
    return f"{text}: \n" + "\n".join(f"* {cause}" for cause in causes) if causes else text


def _unreachable(error: TransportError) -> str:
    from sextant._shared.kube.client.exec_plugin import ExecPluginError

    if isinstance(error, ExecPluginError):
        return f"error: cannot sign in: {error}"
    cause = error.__cause__
    if isinstance(cause, ConnectionRefusedError) or "refused" in str(error):
        where = str(error).partition("connect to ")[2].partition(": ")[0].partition("://")[2]
        return f"The connection to the server {where} was refused - did you specify the right host or port?"
    return f"Unable to connect to the server: {error}"
