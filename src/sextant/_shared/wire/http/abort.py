"""Breaking off a reply on purpose. Go's counterpart is ``http.ErrAbortHandler``."""


class ReplyAbortedError(Exception):
    """Raised by a reply's body. The transport breaks off the reply, and logs one line without a traceback."""
