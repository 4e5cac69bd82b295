# An environment with Sextant's dependencies, which change less often than its wheel.
python3 -m venv /opt/sextant
/opt/sextant/bin/pip install -q --only-binary :all: -r /input/requirements.txt
