# An environment with Sextant's dependencies, which change less often than its wheel.
# The byte code that comes with Python is stale, and a guest would take minutes to compile it.
/opt/python/bin/python -m compileall -q -j 0 /opt/python/lib/python3.*/
/opt/python/bin/python -m venv /opt/sextant
/opt/sextant/bin/pip install -q --only-binary :all: -r /input/requirements.txt
