# The builder of Dockerfiles, installed as `sextant up --install` does it.
/opt/sextant/bin/python -c 'from sextant._cluster.supervision.preflight import install_programs; install_programs()'
command -v buildah
