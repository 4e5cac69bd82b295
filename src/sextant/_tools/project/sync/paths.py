"""Where the supervisor is in an image. Commands that only look at a container import this without the builders."""

HOME = "/.sextant"
STATE = f"{HOME}/run"
SUPERVISOR = (f"{HOME}/busybox", "sh", f"{HOME}/supervisor.sh")
