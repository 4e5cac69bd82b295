"""The Dockerfile of a static site."""

import posixpath

from sextant._tools.project.sources.languages.folder import Folder
from sextant._tools.project.sources.languages.template import (
    APP,
    NOBODY,
    GeneratedDockerfile,
    exec_form,
    lines,
    make_folders,
)

INDEXES = tuple(posixpath.join(root, "index.html") for root in ("", "public", "site", "www", "html", "src", "docs"))
_PORT = 8080
_CONFIGURATION = (
    "pid /tmp/nginx.pid; error_log stderr; events {}",
    "http {",
    "  include /etc/nginx/mime.types; types { text/javascript mjs; } access_log off; absolute_redirect off;",
    "  client_body_temp_path /tmp/body; proxy_temp_path /tmp/proxy; fastcgi_temp_path /tmp/fastcgi;",
    "  uwsgi_temp_path /tmp/uwsgi; scgi_temp_path /tmp/scgi;",
    f"  server {{ listen {_PORT}; root {APP}; expires -1; location ~ /[.](?!well-known) {{ return 404; }} }}",
    "}",
)


def generate(folder: Folder, _target: str) -> GeneratedDockerfile:
    root = posixpath.dirname(folder.first(*INDEXES)) or "."
    text = lines(
        "FROM nginx:stable",
        f"{make_folders(NOBODY)} && printf '%s\\n' \\",
        *(f"    '{line}' \\" for line in _CONFIGURATION),
        "    > /etc/nginx/nginx.conf",
        f"USER {NOBODY}",
        f"ENV PORT={_PORT}",
        f"EXPOSE {_PORT}",
        f"CMD {exec_form('nginx', '-g', 'daemon off;')}",
        f"COPY --chown={NOBODY} {root} {APP}",
    )
    return GeneratedDockerfile("a static site", text)
